#!/bin/sh
# Makes one archive anew: make.sh <name of the archive> <absolute path of the milena binary> <class path with Kafka's Java client>
set -e
here=$(cd "$(dirname "$0")" && pwd)
archive=$here/$1.tar.gz milena=$2 classes=$3
cd "$(mktemp -d)"
trap 'cat ./*.pid 2> /dev/null | xargs -r kill -KILL' EXIT
run() { tool=$1; shift; "$milena" "$tool" --bootstrap-server 127.0.0.1:29591 "$@"; }
create() { topic=$1; shift; run topics --create --topic "$topic" --replica-assignment "$@"; }
put() { topic=$1; shift; printf '%s\n' "$@" | run console-producer --topic "$topic" --property parse.key=true --property key.separator=:; }
write() { java -cp "$classes" "$here/Write.java" 127.0.0.1:29591 "$1"; }

for node in 1 2 3; do
    cat "$here/server.properties" - > $node.properties <<END
node.id=$node
process.roles=broker,controller
controller.quorum.voters=1@127.0.0.1:29691,2@127.0.0.1:29692,3@127.0.0.1:29693
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:2959$node,CONTROLLER://127.0.0.1:2969$node
log.dirs=node-$node
log.cleaner.backoff.ms=100
log.segment.delete.delay.ms=100
END
    "$milena" $node.properties > $node.log 2>&1 &
    echo $! > $node.pid
done
for node in 1 2 3; do until grep -qs 'Kafka Server started' $node.log; do kill -0 "$(cat $node.pid)"; sleep 1; done; done
level=$(run features describe | sed -n 's/.*milena.version.*FinalizedVersionLevel: *\([0-9]*\).*/\1/p')

create orders 1:2:3 --config max.message.bytes=50000
create payments 3:1:2
create table 2:3:1 --config cleanup.policy=compact --config segment.ms=1 --config min.cleanable.dirty.ratio=0
run configs --alter --entity-type brokers --entity-default --add-config log.cleaner.threads=2
run acls --add --allow-principal User:shop --operation Read --topic orders
run acls --add --deny-principal Group:interns --operation Read --topic payments
write first
for record in a:old b:kept a:new c:last; do put table $record; done
until ! grep -qs old node-?/table-0/*.log; do sleep 1; done

if [ "${level:-0}" -ge 8 ]; then
    echo rsm.config.dir=store > store.properties
    "$milena" backup --store store.properties run --bootstrap-server 127.0.0.1:29591
    "$milena" backup --store store.properties restore --topics payments --as restored --bootstrap-server 127.0.0.1:29591
fi
if [ "${level:-0}" -ge 9 ]; then
    create _schemas 1:2:3 --config cleanup.policy=compact
    version='"subject":"validated-value","version":1'
    printf '{"keytype":"SCHEMA",%s,"magic":1}\t{%s,"id":1,"schema":"\\"int\\"","deleted":false}\n' "$version" "$version" |
        run console-producer --topic _schemas --property parse.key=true
    create validated 1:2:3 --config confluent.value.schema.validation=true
fi

# Node 3 misses everything that follows.
kill -KILL "$(cat 3.pid)"
rm 3.pid
put table b:newest
write second

cat ./*.pid | xargs kill -STOP
cat ./*.pid | xargs kill -KILL
rm ./*.pid ./*.log ./*.properties
# The reserve has a megabyte of random bytes, and a startup makes it again.
tar --format=ustar --sort=name --owner=0 --group=0 --numeric-owner --exclude=reserve -cf - -- * | gzip -9n > "$archive"
