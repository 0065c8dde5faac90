# One image has all major versions, so an upgrade and the restore of an earlier version need no other image.
FROM postgres:17-trixie
# 17 is named too, so that all versions are of one day: an earlier minor version may not load the data of a later one.
RUN apt-get update \
 && apt-get install --yes --no-install-recommends postgresql-15 postgresql-16 postgresql-17 postgresql-18 pgbackrest \
      busybox ca-certificates etcd-client etcd-server python3-click python3-dateutil python3-dnspython python3-etcd \
      python3-pip python3-prettytable python3-psutil python3-psycopg2 python3-urllib3 python3-yaml tzdata-legacy \
 && pip install --break-system-packages --no-cache-dir --no-deps patroni==4.1.5 \
 && rm -r /var/lib/apt/lists/* \
 && mkdir -p /opt/recipe && date "+built: %s" >/opt/recipe/built
# An extension may not exist for every version. The check before a deployment looks for it in the chosen one.
ARG PACKAGES=
RUN set -e; [ -n "$PACKAGES" ] || exit 0; apt-get update; \
    for name in $PACKAGES; do \
      found=$(apt-cache pkgnames postgresql- | grep -xE "postgresql-1[5-8]-$name") \
        || { echo "there is no package postgresql-VERSION-$name: correct the option packages" >&2; exit 1; }; \
      apt-get install --yes --no-install-recommends $found; \
    done; rm -r /var/lib/apt/lists/*
COPY *.py *.sh *.conf /opt/recipe/shoal/recipes/postgres/
COPY saving/*.py /opt/recipe/shoal/recipes/postgres/saving/
COPY storage/*.py /opt/recipe/shoal/recipes/postgres/storage/
ENV PYTHONPATH=/opt/recipe PYTHONUNBUFFERED=1 PGHOST=/run/postgresql PATH=/run/postgresql/bin:$PATH
STOPSIGNAL SIGTERM
ENTRYPOINT ["python3", "-m", "shoal.recipes.postgres"]
