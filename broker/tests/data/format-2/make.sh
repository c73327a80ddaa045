#!/bin/sh
# Makes the archives anew: make.sh <absolute path of the milena binary>
set -e
cd "$(dirname "$0")"
milena=$1
work=$(mktemp -d)
for id in 1 2 3; do
    cat server.properties - > "$work/$id.properties" <<EOF
node.id=$id
log.dirs=$work/node-$id
listeners=CLIENT://127.0.0.1:2919$id,CONTROLLER://127.0.0.1:2929$id
controller.quorum.voters=1@127.0.0.1:29291,2@127.0.0.1:29292,3@127.0.0.1:29293
EOF
    "$milena" storage format -t 0BXHpiDUQTS3B55TadFKMg -c "$work/$id.properties" \
        --add-scram 'SCRAM-SHA-256=[name=admin,password=admin-secret]'
    "$milena" "$work/$id.properties" > "$work/$id.log" 2>&1 &
    echo $! > "$work/$id.pid"
done
until [ "$(cat "$work"/*.log | grep -c 'Kafka Server started')" = 3 ]; do sleep 1; done
as() { user=$1; shift; "$milena" "$@" --bootstrap-server 127.0.0.1:29191 --command-config "$user.properties"; }

as admin topics --create --topic orders --replica-assignment 1:2:3 --config max.message.bytes=50000
as admin topics --create --topic payroll --replica-assignment 3:2:1
as admin configs --alter --entity-type users --entity-name shop --add-config 'SCRAM-SHA-256=[password=shop-secret]'
as admin configs --alter --entity-type users --entity-name shop --add-config producer_byte_rate=1000000
as admin acls --add --allow-principal User:shop --producer --consumer --topic orders --group billing
as shop delegation-tokens --create --max-life-time-period -1
seq 1 100 | as shop console-producer --topic orders
as shop console-consumer --topic orders --group billing --from-beginning --max-messages 40 > /dev/null

kill -9 "$(cat "$work/3.pid")"
seq 101 110 | as shop console-producer --topic orders
kill "$(cat "$work/1.pid")" "$(cat "$work/2.pid")"
wait
for id in 1 2 3; do
    tar --sort=name --owner=0 --group=0 --mtime=@1600000000 --sparse --exclude=reserve --exclude='*.deleted' \
        -C "$work/node-$id" -cf - . | gzip -9n > node-$id.tar.gz
done
rm -r "$work"
