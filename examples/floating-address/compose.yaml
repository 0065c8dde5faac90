# The job for `shoal swarm update --address-job`; see docs/how-to/floating-address.md.
services:
  announce:
    image: python:3.13
    command: [python3, /announce.py]
    environment:
      # for Cloudflare only
      ZONE_ID: ${ZONE_ID:-}
      NAMES: ${NAMES:-}
    secrets: [provider_token]
    configs: [{source: announce, target: /announce.py}]
    deploy:
      mode: replicated-job
      restart_policy: {condition: on-failure}

configs:
  announce:
    file: ./${PROVIDER:?set it to hetzner or cloudflare}.py

secrets:
  provider_token: {external: true}
