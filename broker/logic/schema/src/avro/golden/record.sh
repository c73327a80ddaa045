#!/bin/sh
# Records verdicts.txt with Java's Avro, and prints each text or value of ours that differs. It needs a JDK and Maven.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
cd "$here/../../../../../.."
work=$PWD/target/avro-golden
mkdir -p "$work"

jackson=com.fasterxml.jackson.core:jackson
for jar in org.apache.avro:avro:1.12.2 org.slf4j:slf4j-api:2.0.17 \
    $jackson-core:2.21.7 $jackson-databind:2.21.7 $jackson-annotations:2.21; do
    [ -f "$work/libs/$(echo "${jar#*:}" | tr : -).jar" ] ||
        mvn -q -B dependency:copy -Dartifact="$jar" -DoutputDirectory="$work/libs"
done

MILENA_AVRO_CASES=$work cargo test -q -p milena-schema --lib avro::golden
javac -proc:none -Xlint:all,-path,-classfile -Werror -cp "$work/libs/*" -d "$work" "$here/Verdicts.java"
java -Xmx256m -XX:TieredStopAtLevel=1 -cp "$work/libs/*:$work" Verdicts "$work" > "$work/verdicts.txt"
cp "$work/verdicts.txt" "$here"
diff "$work/java.txt" "$work/ours.txt"
