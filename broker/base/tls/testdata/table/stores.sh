# The cases of stores.txt. make.sh runs this file.
# shellcheck shell=bash disable=SC2086 # some variables hold several options

legacy='-provider legacy -provider default'
password=store-secret
keytool="keytool -J-XX:TieredStopAtLevel=1 -noprompt"
keystore() { echo "$1|keystore" >> stores.txt; }
truststore() { echo "$1|truststore" >> stores.txt; }

for kind in p384 p521 rsa1024 rsa2048 ed25519; do
    cat "$kind.key" "key-$kind.crt" > "stores/$kind.pem"
    keystore "$kind.pem"
done

for cipher in v1:PBE-SHA1-3DES v1:PBE-SHA1-RC2-40 v1:PBE-SHA1-RC2-128 v1:PBE-SHA1-RC4-128 v1:PBE-MD5-DES v2:aes-256-cbc; do
    file=key-${cipher#*:}.pem
    openssl pkcs8 -topk8 $legacy -in p256.key "-${cipher%:*}" "${cipher#*:}" -passout pass:$password | cat - plain.crt > "stores/$file"
    keystore "$file"
done

# NAME OPTIONS...
pkcs12() {
    openssl pkcs12 -export $legacy -inkey p256.key -in plain.crt -passout pass:$password -out "stores/$1.p12" "${@:2}"
    keystore "$1.p12"
}
pkcs12 openssl -certfile root.crt
pkcs12 legacy -legacy
pkcs12 rc2-128 -keypbe PBE-SHA1-RC2-128 -certpbe PBE-SHA1-RC2-128
pkcs12 rc4-128 -keypbe PBE-SHA1-RC4-128
pkcs12 aes-128 -keypbe aes-128-cbc -certpbe aes-128-cbc
pkcs12 open-certificates -certpbe NONE
pkcs12 no-mac -nomac
for hash in sha224 sha384 sha512; do pkcs12 "mac-$hash" -macalg $hash; done

cat middle-other-key.crt middle.crt > bundle
cp middle.signer again.key
subject=/CN=MIDDLE key=again ca middle-in-capitals root
rm again.key
pkcs12 issuer-with-two-keys -in version-1-chained.crt -certfile bundle
pkcs12 issuer-in-capitals -in version-1-chained.crt -certfile middle-in-capitals.crt

for kind in jks jceks; do
    $keytool -importkeystore -srckeystore stores/openssl.p12 -srcstorepass $password \
        -destkeystore "stores/keytool.$kind" -deststoretype $kind -deststorepass $password 2> log
    keystore "keytool.$kind"
done

# The verdict on a truststore is whether it accepts a client of the root.
$keytool -importcert -file root.crt -keystore stores/root-of-keytool.p12 -storepass $password 2> log
openssl pkcs12 -export -nokeys -in root.crt -passout pass:$password -out stores/root-of-openssl.p12
openssl x509 -in root.crt -addtrust clientAuth -out stores/root-with-trust-settings.pem
openssl x509 -in root.crt -text -out stores/root-with-text.pem
for file in stores/root-* stores/openssl.p12; do truststore "${file#*/}"; done
