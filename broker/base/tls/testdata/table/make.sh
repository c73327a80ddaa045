#!/bin/bash
# Makes a table of certificates and stores with OpenSSL 3.0 and the keytool of Java 17, and records Kafka's verdicts.
# Usage: make.sh '/path/to/kafka/libs/*'. The tests compare with the result and need no Java.
#
#   parts.pem      certificates and keys, each after its name
#   chains.txt     case|host|key|chain|truststore|verdict on a client|verdict on a server
#   stores.txt     file in stores/|keystore or truststore|verdict
#
# Everything is for tests only and lasts a hundred years. All passwords are "store-secret".
set -euo pipefail
here=$(realpath "$(dirname "$0")")
jars=${1:?the class path of Kafka}
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"

# `openssl ca` needs a database, but only it can set both dates.
printf '[ca]\ndefault_ca=it\n[it]\ndatabase=index\nserial=serial\nunique_subject=no\npolicy=any\n[any]\n' > ca.conf
# shellcheck disable=SC2016 # OpenSSL expands it
printf '[req]\ndistinguished_name=none\nstring_mask=${ENV::strings}\n[none]\n' > req.conf
mkdir issued stores
authority="basicConstraints=critical,CA:true"
leaf="basicConstraints=CA:false"

# NAME ALGORITHM [OPTION]
new_key() { openssl genpkey -quiet -algorithm "$2" ${3:+-pkeyopt "$3"} -out "$1.key"; }

# NAME ISSUER SUBJECT EXTENSIONS. Without extensions the version is 1. Variables: key, from, until, sign, strings.
# shellcheck disable=SC2086 # some variables hold several options
issue() {
    if [ -n "${key:-}" ]; then cp "$key.key" "$1.signer"; else new_key new EC group:P-256 && mv new.key "$1.signer"; fi
    if [ "$1" = "$2" ]; then signer=-selfsign; else signer="-cert $2.crt"; fi
    printf %b "$4" > extensions
    : > index
    strings=${strings:-utf8only} openssl req -new -config req.conf -key "$1.signer" -utf8 -subj "$3" -out request
    openssl ca -batch -config ca.conf -notext -preserveDN -rand_serial -outdir issued $signer -keyfile "$2.signer" \
        -startdate "${from:-2020}0101000000Z" -enddate "${until:-2120}0101000000Z" -md sha256 ${sign:-} \
        ${4:+-extfile extensions} -in request -out "$1.crt" 2> log || { cat log >&2; false; }
}

# NAME ISSUER [MORE EXTENSIONS]: an authority. Variable: subject.
ca() { issue "$1" "$2" "${subject:-/CN=$1}" "$authority\n${3:-}"; }

# NAME CHAIN...: a case. Variables: host (without one, no host is verified), key, trust.
row() { echo "$1|${host:-}|${key:-p256}|${*:2}|${trust:-root}" >> chains.txt; }

# NAME 'ISSUERS' [EXTENSIONS]: a case with a certificate of its own. The last issuer is the truststore and is not sent.
peer() {
    local issuers
    read -ra issuers <<< "$2"
    key=${key:-p256} issue "$1" "${issuers[0]}" "${subject:-/CN=alice}" "${3-$leaf}"
    trust=${issuers[-1]} row "$1" "$1" "${issuers[@]:0:${#issuers[@]}-1}"
}

# NAME 'EXTENSIONS OF AN INTERMEDIATE' [EXTENSIONS]: a case below an intermediate of its own.
below() {
    subject='' key='' ca "$1-ca" root "$2"
    peer "$1" "$1-ca root" "${3-$leaf}"
}

# NAME 'PERL': changes the bytes of a certificate.
patch() { openssl x509 -in "$1.crt" -outform DER | perl -0777 -pe "$2" | openssl x509 -inform DER -out new && mv new "$1.crt"; }

# NAME 'PERL' [OPTIONS OF DGST]: changes the bytes of a certificate of rsa-root, keeps their length, and signs it again.
# OpenSSL need not be able to read the result.
# shellcheck disable=SC2086 # some variables hold several options
forge() {
    openssl x509 -in "$1.crt" -outform DER | perl -0777 -pe "$2 or die" > forged
    perl -0777 -ne 'print substr($_, 4, 4 + unpack("x6 n", $_))' forged > signed
    openssl dgst -sha256 ${3:-} -sign rsa-root.signer signed | cat <(head -c -256 forged) - | base64 -w 64 > body
    printf -- '-----BEGIN CERTIFICATE-----\n%s\n-----END CERTIFICATE-----\n' "$(< body)" > "$1.crt"
}

new_key p256 EC group:P-256
new_key p384 EC group:P-384
new_key p521 EC group:P-521
new_key rsa1024 RSA bits:1024
new_key rsa2048 RSA bits:2048
new_key rsa-of-root RSA bits:2048
new_key rsa-pss RSA-PSS bits:2048
new_key ed25519 ED25519
new_key ed448 ED448
ca root root
ca middle root

# shellcheck source-path=SCRIPTDIR
source "$here/chains.sh"
# shellcheck source-path=SCRIPTDIR
source "$here/stores.sh"

for file in *.key *.crt; do echo "# ${file%.*}" && cat "$file"; done > "$here/parts.pem"
rm -rf "$here/stores"
cp -r stores chains.txt stores.txt "$here"
chmod a+r "$here"/stores/*
java -cp "$jars" "$here/Verdicts.java" "$here"
