# Installs the Debian package or the bundle that is its input. Runs on a host, as root, with `sh -e`.
# Arguments: deb or bundle, the version, the checksum, then optional programs as PROGRAM:DEBIAN_PACKAGE:FEDORA_PACKAGE.
# With the checksum "kept", it installs what an earlier run has left on the host.
# It prints those that can't be installed, with the reason, or are too old. A second run completes one that was interrupted.
kind=$1 version=$2 checksum=$3
shift 3
BUNDLES=/opt/shoal
NOTES=/var/opt/shoal
PACKAGE_HOME=/usr/lib/shoal
LOCK_ATTEMPTS=300
COMPILE_SECONDS=90
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 LC_ALL=C.UTF-8 LANGUAGE=
umask 022

# Programs write to a file and ignore the hang-up, so that a lost connection doesn't interrupt them.
trap '' HUP PIPE
folder=$(mktemp -d /var/tmp/shoal-package.XXXXXX)
trap 'rm -rf "$folder"' EXIT
chmod 755 "$folder"
logged() { "$@" </dev/null >"$folder/log" 2>&1; }
fail() { cat "$folder/log" "$folder/update" >&2 2>/dev/null || true; exit 1; }
# the version to which `shoal fleet upgrade --undo` returns
earlier=$(cat $NOTES/pending $NOTES/previous 2>/dev/null | sed -n '1s/ .*//p')
has() { command -v "$1" >/dev/null; }

# A new host updates itself first. apt's own timeout doesn't cover the lock of its lists.
patiently() {
    attempts=0
    until logged "$@"; do
        attempts=$((attempts + 1))
        grep -qiE 'could not get lock|locked by another|transaction lock' "$folder/log" || return 1
        [ $attempts -lt $LOCK_ATTEMPTS ] || fail
        sleep 3
    done
}

add() {
    has apt-get || { patiently dnf -q -y --setopt=install_weak_deps=False install "$@"; return; }
    # recommendations would bring a kernel to some hosts
    patiently apt-get -q -y install --no-install-recommends --no-remove "$@" && return
    [ ! -e "$folder/update" ] || return 1
    patiently apt-get -q update || true
    sed -n 's/^[EW]: /apt-get update: /p' "$folder/log" >"$folder/update"
    add "$@"
}

# By program, not by package: Docker's containerd.io has a runc, and conflicts with the distribution's.
lacking() {
    if has apt-get; then column=2; else column=3; fi
    for each; do has "${each%%:*}" || echo "$each" | cut -d: -f$column; done
}

# As with apt, one that the installed version recommended already isn't brought back.
add_optional() {
    before=" $(dpkg-query -W -f '${Recommends}' shoal 2>/dev/null || cat $BUNDLES/current/recommends 2>/dev/null || true),"
    names=
    for name in $(lacking "$@"); do
        case $before in *" $name,"*) ;; *) names="$names $name" ;; esac
    done
    [ -z "$names" ] || add $names || for name in $names; do add "$name" || echo "$name $(tail -qn 1 "$folder/log" "$folder/update" 2>/dev/null | tr '\n' ' ')"; done
}

add_required() {
    # those of the daemon's INIT_PROGRAMS that are always linked statically
    init=tini-static
    for each in docker-init catatonit /usr/libexec/catatonit/catatonit /usr/libexec/podman/catatonit /usr/lib/podman/catatonit; do
        ! has $each || init=$each
    done
    names=$(lacking runc:runc:runc nft:nftables:nftables $init:tini:catatonit groupadd:passwd:shadow-utils tar:tar:tar gzip:gzip:gzip)
    [ -n "$(authorities)" ] || names="$names ca-certificates"
    [ -z "$names" ] || add $names || {
        has runc || has apt-get || echo "Shoal needs runc, which Red Hat 10 and its kin lack: install Docker's containerd.io, which has it" >>"$folder/log"
        has $init || has apt-get || echo "Shoal needs catatonit, which Rocky and Alma 9 have in the repository CRB: run dnf config-manager --set-enabled crb" >>"$folder/log"
        fail
    }
}

authorities() { ls /etc/ssl/certs/ca-certificates.crt /etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem 2>/dev/null | head -n 1; }

unpack() {
    rm -rf "$home"
    logged tar -xzf "$folder/shoal.bundle" -C $BUNDLES "$version" || fail
    ln -s "$(authorities)" "$home/ssl/cert.pem"
    echo "$*" | sed 's/[: ]/, /g' >"$home/recommends"
    ! has restorecon || logged restorecon -R $BUNDLES || fail
    # on a slow host, Python compiles the rest when it needs it
    logged timeout $COMPILE_SECONDS "$home/bin/python3" -I -m shoal.cli.install.bytecode "$home"/lib/python3.*/site-packages ||
        [ $? = 124 ] || fail
    sync -f "$home"
    # marks it as complete, and as ours to remove
    touch "$home/shoal-bundle"
}

# Removing the package would stop the tasks, and purging it, even years later, would delete their data. So it is
# upgraded to an empty one first.
retire_package() {
    # or the next autoremove would take runc
    for name in $(dpkg-query -W -f '${Depends} ${Recommends}' shoal | sed 's/([^)]*)//g; s/,//g'); do
        logged apt-mark manual "$name" || true
    done
    mkdir -p "$folder/empty/DEBIAN"
    printf 'Package: shoal\nVersion: 0\nArchitecture: all\nMaintainer: none\nDescription: empty\n' >"$folder/empty/DEBIAN/control"
    logged dpkg-deb --build "$folder/empty" "$folder/empty.deb" || fail
    # the keeper of running containers still imports from there
    [ -e $PACKAGE_HOME.kept ] || [ ! -e $PACKAGE_HOME ] || cp -al $PACKAGE_HOME $PACKAGE_HOME.kept
    patiently dpkg --install "$folder/empty.deb" || fail
    patiently dpkg --purge shoal || fail
    find /var/lib/systemd/deb-systemd-helper-enabled -name 'shoald.service*' -delete 2>/dev/null || true
    [ ! -e $PACKAGE_HOME.kept ] || { rm -rf $PACKAGE_HOME; mv $PACKAGE_HOME.kept $PACKAGE_HOME; }
}

link_programs() { ln -sf $BUNDLES/current/bin/shoal $BUNDLES/current/bin/shoald "$1"; }

install_bundle() {
    home=$BUNDLES/$version
    mkdir -p $BUNDLES
    exec 9<$BUNDLES
    flock 9
    [ -e "$home/shoal-bundle" ] || unpack "$@"
    logged "$home/bin/shoal" install || fail
    ln -sfn "$version" $BUNDLES/current
    link_programs /usr/local/bin
    if dpkg-query -s shoal >/dev/null 2>&1; then retire_package; fi
    # where the package had them, and where Rocky's sudo looks
    link_programs /usr/bin
    for old in $BUNDLES/*/shoal-bundle $PACKAGE_HOME/pyvenv.cfg; do
        old=${old%/*}
        [ "$old" != "$BUNDLES/$earlier" ] || continue
        [ "$old" = "$home" ] || [ -L "$old" ] || grep -qsz "^$old/bin/" /proc/[0-9]*/cmdline || rm -rf "$old"
    done
}

install_package() {
    [ "$checksum" != kept ] || cp "$NOTES/$version.deb" "$folder/shoal.deb"
    add --allow-downgrades "$folder/shoal.deb" || fail
    mkdir -p $NOTES
    mv "$folder/shoal.deb" $NOTES/incoming
    sync $NOTES/incoming
    mv $NOTES/incoming "$NOTES/$version.deb"
}

if [ "$checksum" != kept ]; then
    cat >"$folder/shoal.$kind"
    echo "$checksum  $folder/shoal.$kind" | sha256sum --check --status || { echo "the package was damaged on its way" >&2; exit 1; }
fi
# first, and in one transaction, so that a host which can't run Shoal gets nothing
[ "$kind" = deb ] || add_required
add_optional "$@"
! haproxy -v 2>/dev/null | grep -qE 'version (1|2\.[0-5])\.' || echo haproxy
! restic version 2>/dev/null | grep -qE '^restic 0\.([0-9]|1[0-3])\.' || echo restic
if [ "$kind" = deb ]; then
    install_package
else
    install_bundle "$@"
fi
for old in $NOTES/*.deb; do
    case ${old##*/} in "$version.deb" | "$earlier.deb") ;; *) rm -f "$old" ;; esac
done
