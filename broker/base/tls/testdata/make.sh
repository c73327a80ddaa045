#!/bin/bash
# Makes the stores in this folder as the usual guides do, with OpenSSL 3.0 and the keytool of Java 17. They are for tests
# only and last a hundred years. Stores have the password "store-secret", keys "key-secret".
set -euo pipefail
here=$(realpath "$(dirname "$0")")
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"

ec="ec -pkeyopt ec_paramgen_curve:P-256"
hosts="subjectAltName=DNS:localhost,IP:127.0.0.1"
authority="basicConstraints=critical,CA:true"
leaf="basicConstraints=CA:false"

# `openssl ca` needs a database, but only it can set both dates.
printf '[ca]\ndefault_ca=it\n[it]\ndatabase=index\nserial=serial\nunique_subject=no\npolicy=any\n[any]\n' > ca.conf
touch index
mkdir issued

# NAME ISSUER SUBJECT [EXTENSIONS]: NAME.pem has the key and the chain. Without extensions the version is 1.
# shellcheck disable=SC2086 # some variables hold several options
issue() {
    printf %b "${4:-}" > extensions
    if [ "$1" = "$2" ]; then signer=-selfsign; else signer="-cert $2.crt"; fi
    openssl req -new -newkey ${key:-$ec} -nodes -utf8 -subj "$3" -keyout "$1.key" -out request
    openssl ca -batch -config ca.conf -notext -preserveDN -rand_serial -md sha256 -outdir issued $signer -keyfile "$2.key" \
        -startdate 20200101000000Z -enddate "${until:-2120}0101000000Z" ${4:+-extfile extensions} -in request -out "$1.crt"
    if [ "$1" = "$2" ]; then touch "$1.chain"; else cat "$1.crt" "$2.chain" > "$1.chain"; fi
    cat "$1.key" "$1.chain" > "$1.pem"
}

# Files whose names begin with a dot are not kept.
key=rsa:2048 issue ca ca /CN=ca "$authority"
key=rsa:2048 issue .impostor .impostor /CN=ca "$authority"
issue broker ca /O=shop/CN=broker "$hosts"
issue renewed ca /O=shop/CN=broker "$hosts,DNS:renewed"
issue alice ca /O=shop/CN=alice extendedKeyUsage=clientAuth
key=rsa:2048 issue v1 ca /CN=localhost
until=2021 issue expired ca /O=shop/CN=alice "$leaf"
until=2021 issue expired-v1 ca /O=shop/CN=alice
issue foreign .impostor /O=shop/CN=broker "$hosts"
issue foreign-v1 .impostor /O=shop/CN=alice
issue intermediate ca /CN=intermediate "$authority,pathlen:0"
issue chained-v1 intermediate '/DC=org/C=DE/O=Müller, Söhne/OU=a=b/CN=bob/emailAddress=b@x'
issue .second intermediate /CN=second "$authority"
issue too-deep-v1 .second /CN=admin
issue .constrained ca /CN=constrained "$authority\nnameConstraints=permitted;DNS:example.org"
issue constrained-v1 .constrained /CN=localhost
issue signed-by-leaf-v1 v1 /CN=admin
issue signed-by-alice alice /CN=localhost "$leaf"
issue signed-by-alice-v1 alice /CN=localhost

openssl pkcs8 -topk8 -in broker.key -passout pass:key-secret | cat - broker.crt > broker-aes.pem
openssl pkcs8 -topk8 -in broker.key -passout pass:key-secret -v1 PBE-SHA1-3DES | cat - broker.crt > broker-3des.pem
openssl pkcs12 -export -in v1.pem -certfile ca.crt -name v1 -passout pass:store-secret -out v1.p12
openssl pkcs12 -export -in v1.pem -legacy -passout pass:store-secret -out v1-legacy.p12
keytool -importkeystore -srckeystore v1.p12 -srcstorepass store-secret -alias v1 \
    -destkeystore v1.jks -deststoretype JKS -deststorepass store-secret -destkeypass key-secret
keytool -importcert -noprompt -file ca.crt -keystore ca.jks -storetype JKS -storepass store-secret
keytool -importcert -noprompt -file ca.crt -keystore ca.p12 -storepass store-secret
keytool -genkeypair -keyalg EC -dname CN=localhost -validity 36500 -keystore self-signed.p12 -storepass store-secret

cp ca.crt ca.pem
cp ./*.pem ./*.p12 ./*.jks "$here"
chmod a+r "$here"/*
