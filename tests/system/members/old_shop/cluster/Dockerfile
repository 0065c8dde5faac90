FROM postgres:17-bookworm
# Not Debian 12's Patroni: with 3.0.2, a former primary can overwrite its successor's lock after a partition.
RUN apt-get update \
 && apt-get install --yes --no-install-recommends busybox etcd-server etcd-client python3-pip python3-psycopg2 \
 && pip install --break-system-packages --no-cache-dir 'patroni[etcd3]==4.1.5' \
 && rm -r /var/lib/apt/lists
STOPSIGNAL SIGTERM
