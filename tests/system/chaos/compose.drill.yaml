# Added to the example shop: everything is switched on, and nothing waits longer than it must.
x-quick: &quick
  update_config: {monitor: 100ms}
  rollback_config: {monitor: 100ms}
  restart_policy: {delay: 1s}
x-check: &check {interval: 20s, start_interval: 500ms}

services:
  proxy:
    healthcheck: *check
    deploy: *quick
  app:
    healthcheck: *check
    deploy:
      <<: *quick
      replicas: 2
      labels:
        shoal.autoscale: 2-3
        shoal.autoscale.cpu: "2"
        shoal.autoscale.down-after: 10s
  migrate:
    deploy:
      restart_policy: {delay: 1s}
  db:
    healthcheck: *check
    deploy: *quick
  report:
    image: python:3.13
    command: [curl, --silent, --max-time, "5", --data, done, "${WEBHOOK}/job"]
    init: true
    networks: [front]
    deploy:
      replicas: 0
      update_config: {monitor: 100ms}
      restart_policy: {condition: none}
      labels:
        swarm.cronjob.enable: "true"
        swarm.cronjob.schedule: "@every 30s"
