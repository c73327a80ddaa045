# Makes what secured.yaml mounts.
# shellcheck shell=bash
mkdir secrets && cd secrets || exit
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost \
    -keyout kafka.keystore.key -out kafka.keystore.pem
cp kafka.keystore.pem kafka.truststore.pem
echo changeit >credentials
openssl pkcs12 -export -inkey kafka.keystore.key -in kafka.keystore.pem -passout file:credentials -out keystore.p12
echo 'KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="wonderland"; };' >jaas.conf
chmod -R a+rX .
