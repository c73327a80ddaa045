#!/bin/bash
# Makes the root file system of the image in the folder $1, from this folder and the Debian that it runs on.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
mkdir "$1"
cd "$1"
cp -r "$here"/root/. .
chmod -R u=rwX,go=rX .
mkdir -p usr/{lib,lib64,sbin,local/bin} run var
ln -s usr/{bin,lib,lib64,sbin} .
ln -s ../run var/run
mkdir -m 1777 tmp

# The programs that start scripts and health checks call, and their libraries. BusyBox has the rarer ones.
install "$here"/milena /usr/bin/milena
# shellcheck disable=SC2046 # lists of paths
cp $(type -P milena bash busybox getent grep hostname nc sed) $(dpkg -L coreutils | grep /bin/) usr/bin
ln -s bash usr/bin/sh
libraries=$(ldd usr/bin/{milena,bash,busybox,cp,expr,grep,nc,sed} | grep -o '/[^ ]*\.so[^ ]*' | sort -u)
for file in $libraries /etc/ssl/certs/ca-certificates.crt /etc/os-release; do
    install -D -m "$(stat -L -c %a "$file")" "$file" ".$file"
done
for name in $(busybox --list); do
    [ -e "usr/bin/$name" ] || ln -s busybox "usr/bin/$name"
done
cp -rL --parents /usr/share/doc/*/copyright /usr/share/common-licenses .

# The folders of the five images. Testcontainers writes scripts into some, and edits those of Confluent.
writable=(
    bitnami/kafka{,/data,/config} etc/confluent/docker etc/kafka{,/secrets} home/appuser kafka mnt/shared/config
    opt/kafka{,/config,/logs} tmp/{kafka-logs,kraft-combined-logs} usr/sbin var/lib/kafka{,/data} var/log/kafka
)
mkdir -p "${writable[@]}" opt/bitnami/scripts/kafka
chown 1000:0 "${writable[@]}" etc/confluent/docker/*
chmod g+w "${writable[@]}" etc/confluent/docker/*
milena install-scripts usr/bin
milena install-scripts opt/kafka/bin
ln -s /usr/bin/milena opt/kafka/bin/milena
ln -s ../kafka opt/bitnami/kafka
ln -s cub usr/bin/ub
for script in usr/bin/start-kafka.sh {.,opt/bitnami/scripts/kafka}/run.sh; do
    ln -s /etc/kafka/docker/run "$script"
done
for script in __cacert_entrypoint.sh opt/bitnami/scripts/kafka/entrypoint.sh; do
    ln -s /entrypoint.sh $script
done
