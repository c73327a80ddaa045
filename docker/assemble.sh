#!/bin/bash
# Builds the image's root file system in the directory $1, from this directory and the host's Debian system.
# A release build passes an unpacked Debian system in $2 instead, and in $3 the qemu that runs its programs.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
debian=${2:-} qemu=${3:-}
emulator=(${qemu:+"$qemu" -L "$debian" -U LD_PRELOAD})
libraries_of() {
    if [ "$qemu" ]; then "${emulator[@]}" -E LD_TRACE_LOADED_OBJECTS=1 "$1"; else ldd "$1"; fi
}
mkdir "$1"
cd "$1"
cp -r "$here"/root/. .
chmod -R u=rwX,go=rX .
mkdir -p usr/{lib,lib64,sbin,local/bin} run var
ln -s usr/{bin,lib,lib64,sbin} .
ln -s ../run var/run
mkdir -m 1777 tmp

# The programs that startup scripts and health checks call, and their libraries. BusyBox has the rarer ones.
install "$here"/milena usr/bin
from_busybox=(
    '\[' arch chgrp echo expand expr factor false fold groups hostid link logname mkfifo mknod nl paste printf pwd rmdir
    shred stty sync tac test true truncate tty uname unexpand unlink who whoami yes
)
mapfile -t coreutils < <(
    grep '/bin/.' "$debian"/var/lib/dpkg/info/coreutils.list | grep -v -f <(printf '/%s$\n' "${from_busybox[@]}")
)
for file in /bin/{bash,busybox,grep,hostname,sed} /usr/bin/getent "${coreutils[@]:?}"; do
    cp "$debian$file" usr/bin
done
cp "$debian"/bin/nc.openbsd usr/bin/nc
ln -s bash usr/bin/sh
libraries=$(for file in usr/bin/{milena,bash,busybox,cp,grep,nc,sed}; do libraries_of "$file"; done | grep -o '/[^ ]*\.so[^ ]*' | sort -u)
for file in $libraries /etc/ssl/certs/ca-certificates.crt /etc/os-release; do
    install -D -m "$(stat -L -c %a "$debian$file")" "$debian$file" ".$file"
done
for name in $("${emulator[@]}" usr/bin/busybox --list); do
    [ -e "usr/bin/$name" ] || ln -s busybox "usr/bin/$name"
done

# The licences of the packages that these files come from. Debian lists some files with /usr, and some without.
lists=("$debian"/var/lib/dpkg/info/*.list)
mapfile -t copyrights < <(
    { find usr -type f -printf '/%P\n/usr/%P\n'; printf '%s\n' /bin/nc.openbsd /etc/os-release /usr/share/ca-certificates; } |
        grep -lxF -f - "${lists[@]}" | sed -E 's|.*/([^:]*).*\.list|usr/share/doc/\1/copyright|'
)
(image=$PWD && cd "$debian/" && cp -rL --parents "${copyrights[@]:?}" usr/share/common-licenses "$image")
[ ! -d "$here"/licenses ] || install -D -m 644 -t usr/share/doc/milena/licenses "$here"/licenses/*

# The directories of the five images. Testcontainers writes scripts into some, and edits those of Confluent.
writable=(
    bitnami/kafka{,/data,/config} etc/confluent/docker etc/kafka{,/secrets} home/appuser kafka mnt/shared/config
    opt/kafka{,/config,/logs} tmp/{kafka-logs,kraft-combined-logs} usr/sbin var/lib/kafka{,/data} var/log/kafka
)
mkdir -p "${writable[@]}" opt/bitnami/scripts/kafka
chown 1000:0 "${writable[@]}" etc/confluent/docker/*
chmod g+w "${writable[@]}" etc/confluent/docker/*
"${emulator[@]}" usr/bin/milena install-scripts usr/bin
mkdir -p opt/kafka/bin
find usr/bin -lname milena -exec cp -P -t opt/kafka/bin {} +
ln -s /usr/bin/milena opt/kafka/bin/milena
ln -s ../kafka opt/bitnami/kafka
ln -s cub usr/bin/ub
for script in usr/bin/start-kafka.sh {.,opt/bitnami/scripts/kafka}/run.sh; do
    ln -s /etc/kafka/docker/run "$script"
done
for script in __cacert_entrypoint.sh opt/bitnami/scripts/kafka/entrypoint.sh; do
    ln -s /entrypoint.sh $script
done
