#!/bin/bash
# make-base.sh ROOT CERTIFICATE: makes a stand-in for postgres:17-trixie, which also trusts that certificate.
# The public image gets the other major versions from PostgreSQL's own repository. Here, apt finds 15 in Debian 12, and
# 16 and 18 are conda-forge's.
set -euo pipefail
root=$1
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
mirror=${mirror:-http://deb.debian.org/debian}
debootstrap --variant=minbase trixie "$root" "$mirror"
echo "deb $mirror bookworm main" >>"$root/etc/apt/sources.list"
printf '%s\n' force-unsafe-io path-exclude=/usr/share/{doc,locale}/'*' 'path-exclude=*/llvmjit*' 'path-exclude=*/bitcode/*' \
  >"$root/etc/dpkg/dpkg.cfg.d/small"
printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$root/usr/sbin/policy-rc.d"
for name in postgresql-16 postgresql-18 libllvm14 libllvm19; do
  printf 'Package: %s\nStatus: install ok installed\nVersion: 9:99\nArchitecture: all\nMaintainer: none\nDescription: stand-in\n\n' \
    $name >>"$root/var/lib/dpkg/status"
  touch "$root/var/lib/dpkg/info/$name.list"
done
install -D -m 644 "$2" "$root/usr/local/share/ca-certificates/test-storage.crt"
cp /etc/hosts "$root/etc/hosts"
env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive chroot "$root" sh -ec '
  groupadd -r -g 999 postgres; useradd -r -g postgres -u 999 -d /var/lib/postgresql postgres
  apt-get update; apt-get install -y --no-install-recommends postgresql-common locales gosu
  echo "create_main_cluster = false" >>/etc/postgresql-common/createcluster.conf
  echo "en_US.UTF-8 UTF-8" >/etc/locale.gen; locale-gen
  apt-get install -y --no-install-recommends postgresql-17
  install -d -o postgres -g postgres -m 1777 /var/lib/postgresql/data
  apt-get clean; rm -rf /var/lib/apt/lists/* /usr/share/doc/* /usr/share/locale/*/'
echo 'DPkg::Post-Invoke { "rm -f /var/cache/apt/archives/*.deb"; }; Dir::Cache::pkgcache ""; Dir::Cache::srcpkgcache "";' \
  >"$root/etc/apt/apt.conf.d/clean"
for version in 16 18; do
  prefix=/usr/lib/postgresql/$version
  micromamba create -q -y --always-copy -p "$root$prefix" --relocate-prefix $prefix --override-channels -c conda-forge postgresql=$version
  rm -rf "$root$prefix"/{include,conda-meta,share/{doc,man,terminfo},lib/*.a}
done
