# The cases of chains.txt. make.sh runs this file.
# shellcheck shell=bash disable=SC2016,SC2154 # Perl expands its own variables, and make.sh sets the others

## Versions, dates and signatures
peer plain root
peer version-1 root ''
peer version-1-chained 'middle root' ''
peer marked-as-authority root "$authority"
until=2021 peer expired root
until=2021 peer expired-version-1 root ''
from=2110 peer not-valid-yet root
subject=/CN=root ca impostor impostor
key=p256 issue foreign impostor /CN=alice "$leaf\nauthorityKeyIdentifier=none"
row foreign foreign
row foreign-with-its-root foreign impostor
peer damaged-signature root
patch damaged-signature 'substr($_, -1) ^= "\x01"'
peer two-signature-algorithms root
patch two-signature-algorithms 's/(.*\x2a\x86\x48\xce\x3d\x04\x03)\x02/$1\x03/s'
subject=/ peer no-subject root subjectAltName=critical,DNS:localhost
subject=/ peer no-subject-and-names-not-critical root subjectAltName=DNS:localhost

## The certificate itself is trusted
key=p256 issue self-signed self-signed /CN=alice "$authority"
trust=self-signed row self-signed self-signed
row self-signed-not-trusted self-signed
trust=expired row trusted-and-expired expired

## Usage
for usage in digitalSignature keyEncipherment keyAgreement nonRepudiation keyCertSign,cRLSign; do
    peer "usage-${usage%,*}" root "keyUsage=critical,$usage"
done
key=rsa2048 peer usage-keyEncipherment-rsa root keyUsage=keyEncipherment
peer usage-of-an-authority root "$authority\nkeyUsage=keyCertSign,cRLSign"
trust=usage-keyEncipherment row trusted-with-wrong-usage usage-keyEncipherment
for usage in serverAuth clientAuth anyExtendedKeyUsage emailProtection; do
    peer "extended-$usage" root "extendedKeyUsage=$usage"
    below "issuer-extended-$usage" "extendedKeyUsage=$usage"
done
peer extended-critical root extendedKeyUsage=critical,clientAuth,serverAuth
for kind in server client email; do peer "netscape-$kind" root "nsCertType=$kind"; done
peer netscape-critical root nsCertType=critical,client,server
below issuer-netscape-email nsCertType=emailCA

## Other extensions
peer unknown root 1.2.3.4=DER:0500
peer unknown-critical root 1.2.3.4=critical,DER:0500
below issuer-unknown-critical 1.2.3.4=critical,DER:0500
peer key-identifier-critical root subjectKeyIdentifier=critical,hash
peer distribution-point root crlDistributionPoints=URI:file:/none.crl
peer distribution-point-critical root crlDistributionPoints=critical,URI:file:/none.crl
peer malformed-access root 1.3.6.1.5.5.7.1.1=DER:0500
peer malformed-usage-critical root 2.5.29.15=critical,DER:0500
peer malformed-name-critical root subjectAltName=critical,URI:no-scheme
peer malformed-escape-critical root subjectAltName=critical,URI:x://a/%zz
peer no-names-critical root 2.5.29.17=critical,DER:3000

## Issuers
below issuer-may-sign keyUsage=critical,keyCertSign
below issuer-may-not-sign keyUsage=digitalSignature,cRLSign
below issuer-may-not-sign-version-1 keyUsage=digitalSignature ''
for kind in "leaf $leaf" "version-1 " "unmarked keyUsage=keyCertSign"; do
    issue "${kind% *}-ca" root "/CN=${kind% *}" "${kind#* }"
    peer "issuer-${kind% *}" "${kind% *}-ca root"
    peer "root-${kind% *}" "${kind% *}-ca"
done
peer root-may-not-sign issuer-may-not-sign-ca
peer root-unknown-critical issuer-unknown-critical-ca
until=2021 ca expired-ca root
peer issuer-expired 'expired-ca root'
peer root-expired expired-ca
issue last-ca root /CN=last "$authority,pathlen:0"
ca too-deep-ca last-ca
subject=/CN=last ca rolled-over-ca last-ca
peer path-length-kept 'last-ca root'
peer path-length-kept-by-an-authority 'last-ca root' "$authority"
peer path-length-exceeded 'too-deep-ca last-ca root'
peer path-length-of-the-root 'too-deep-ca last-ca'
peer path-length-with-a-new-key 'rolled-over-ca last-ca root'

## A root that is made anew with its old key
cp root.signer again.key
subject=/CN=root key=again ca root-again root-again
subject=/CN=root key=again ca root-other-identifier root-other-identifier 'subjectKeyIdentifier=0102\nauthorityKeyIdentifier=none'
subject=/CN=ROOT strings=default key=again ca root-in-capitals root-in-capitals
subject=/CN=root strings=MASK:0x800 key=again ca root-in-utf-16 root-in-utf-16
rm again.key
for root in again other-identifier in-capitals in-utf-16; do trust=root-$root row "root-$root" plain; done
peer serial-of-the-root root authorityKeyIdentifier=keyid,issuer:always
trust=root-again row serial-of-another-root serial-of-the-root
trust='impostor root' row two-roots-of-one-name version-1

## The order and the length of a chain
ca lower middle
peer chain 'lower middle root'
row chain-with-root chain lower middle root
row chain-with-gap chain lower
row chain-out-of-order chain root middle lower
row chain-with-strangers chain impostor lower expired-ca middle
row chain-with-repeats chain chain lower lower middle
trust=middle row chain-beyond-the-truststore chain lower middle root
cp middle.signer again.key
subject=/CN=middle key=again until=2021 ca middle-expired root
subject=/CN=middle ca middle-other-key root
rm again.key
row chain-with-expired-and-renewed chain lower middle-expired middle
trust=middle row chain-with-expired-but-trusted chain lower middle-expired
trust='middle root' row chain-in-order-with-a-wrong-issuer chain lower middle-other-key
issuers=root
for depth in $(seq 10); do
    ca "depth-$depth" "${issuers%% *}"
    issuers="depth-$depth $issuers"
    case $depth in 5 | 6 | 9 | 10) peer "issuers-$depth" "$issuers" ;; esac
done
for depth in 5 6; do row "issuers-$depth-reversed" "issuers-$depth" $(seq -f depth-%g "$depth"); done
ca large root "nsComment=$(printf %04000d 0)"
peer large-issuer 'large root'
# shellcheck disable=SC2046 # a list
row chain-too-large large-issuer $(yes large | head -9)

## Name constraints
# NAME CONSTRAINT, then for each case: NAME SUBJECT ALTERNATIVE-NAMES
constrained() {
    local name=$1
    ca "$name" root "nameConstraints=critical,$2"
    shift 2
    while [ $# -gt 0 ]; do
        subject=$2 peer "$name-$1" "$name root" "$leaf${3:+\nsubjectAltName=$3}"
        shift 3
    done
}
constrained dns 'permitted;DNS:team.example' \
    inside /CN=alice DNS:A.Team.example   itself /CN=alice DNS:team.example   wildcard /CN=alice 'DNS:*.team.example' \
    outside /CN=alice DNS:other.example   suffix /CN=alice DNS:myteam.example \
    both /CN=alice DNS:a.team.example,DNS:other.example \
    common-inside /CN=a.team.example ''   common-outside /CN=broker.other.example ''   common-word /CN=alice '' \
    common-beside-address /CN=broker.other.example IP:127.0.0.1   common-no-host '/CN=Alice Smith' '' \
    common-underscore /CN=svc_orders ''   common-number /CN=4711 ''   common-long-number /CN=123456789012 '' \
    common-wildcard '/CN=*.other.example' ''   common-last /CN=a.team.example/CN=alice '' \
    common-twice '/CN=alice+CN=a.team.example' ''   malformed /CN=alice URI:no-scheme,DNS:a.team.example
subject=/CN=a.team.example peer dns-version-1-inside 'dns root' ''
subject=/CN=other.example peer dns-version-1-outside 'dns root' ''
subject='/CN=Team B' ca wider dns 'nameConstraints=permitted;DNS:example'
peer dns-widened-inside 'wider dns root' subjectAltName=DNS:a.team.example
peer dns-widened-outside 'wider dns root' subjectAltName=DNS:other.example
ca misnamed dns
peer dns-issuer-outside 'misnamed dns root' subjectAltName=DNS:a.team.example
trust=dns row dns-root-inside dns-inside
trust=dns row dns-root-common-word dns-common-word
trust=dns row dns-root-outside dns-outside
constrained dot 'permitted;DNS:.team.example' inside /CN=alice DNS:a.team.example   itself /CN=alice DNS:team.example \
    empty-label /CN=alice DNS:a..team.example
constrained not-dns 'excluded;DNS:bad.team.example' \
    inside /CN=alice DNS:a.BAD.team.example   outside /CN=alice DNS:good.team.example \
    wildcard /CN=alice 'DNS:*.team.example'   common /CN=bad.team.example ''
constrained address 'permitted;IP:10.0.0.0/255.0.0.0' \
    inside /CN=alice IP:10.1.2.3   outside /CN=alice IP:11.1.2.3   version-6 /CN=alice IP:::1   name /CN=alice DNS:a.example \
    common-inside /CN=10.1.2.3 ''   common-outside /CN=11.1.2.3 ''   common-number /CN=4711 '' \
    common-short /CN=11.2 ''   common-version-6 /CN=::1 ''
constrained not-address 'excluded;IP:0.0.0.0/0.0.0.0' inside /CN=alice IP:10.1.2.3   version-6 /CN=alice IP:::1
constrained not-network 'excluded;IP:10.0.0.0/255.0.0.0' outside /CN=alice IP:11.1.2.3   version-6 /CN=alice IP:::1
constrained not-version-6 'excluded;IP:::/::' inside /CN=alice IP:::1   version-4 /CN=alice IP:10.1.2.3
constrained email 'permitted;email:team.example,permitted;email:.sub.example,permitted;email:one@other.example' \
    host /CN=alice email:a@team.example   below-host /CN=alice email:a@b.team.example   domain /CN=alice email:a@b.sub.example \
    mailbox /CN=alice email:ONE@other.example   outside /CN=alice email:two@other.example \
    subject-inside /CN=alice/emailAddress=a@team.example ''   subject-outside /CN=alice/emailAddress=a@other.example ''
constrained uri 'permitted;URI:team.example,permitted;URI:.sub.example' \
    host /CN=alice URI:spiffe://team.example/ns/a   domain /CN=alice URI:https://a.sub.example:8443/ \
    below-host /CN=alice URI:spiffe://a.team.example/a   domain-itself /CN=alice URI:spiffe://sub.example \
    as-user /CN=alice URI:spiffe://team.example@other.example/   no-host /CN=alice URI:urn:team.example
constrained not-uri 'excluded;URI:bad.example' inside /CN=alice URI:x://BAD.example   outside /CN=alice URI:x://good.example \
    with-user /CN=alice URI:x://me@bad.example   no-host /CN=alice URI:urn:good
constrained directory 'permitted;dirName:it\n[it]\nC=DE\nO=The Shop' \
    inside '/C=DE/O=The Shop/CN=alice' ''   other-case '/C=DE/O=the  SHOP/CN=alice' ''   outside /C=DE/O=Other/CN=alice '' \
    shorter /C=DE ''   reversed '/O=The Shop/C=DE/CN=alice' ''
constrained not-directory 'excluded;dirName:it\n[it]\nO=admins' \
    inside /O=Admins/CN=alice ''   outside /O=shop/CN=Müller ''   wide-letters /O=ａdmins/CN=alice '' \
    other-letters /O=Müller/CN=alice ''
constrained other-name 'permitted;otherName:1.2.3;UTF8:a' present /CN=alice 'otherName:1.2.3;UTF8:b'   absent /CN=alice ''
# NAME CONSTRAINT SUBJECT ALTERNATIVE-NAMES: the truststore has the constraint, and it allows the names.
allowed() {
    ca "$1-ca" "$1-ca" "nameConstraints=critical,$2"
    subject=$3 peer "$1" "$1-ca" "$leaf${4:+\nsubjectAltName=$4}"
}
allowed root-without-version-6 'permitted;IP:10.0.0.0/255.0.0.0,excluded;IP:::/::' /CN=alice IP:10.1.2.3
upn='otherName:1.3.6.1.4.1.311.20.2.3;UTF8'
allowed root-of-windows "permitted;$upn:@corp.example" /CN=alice "$upn:ann@corp.example"
allowed root-for-any-host DER:3006a00430028200 /CN=alice DNS:a.example
allowed root-for-mailboxes 'permitted;email:@corp.example' /CN=alice email:ann@corp.example
allowed root-for-a-directory 'permitted;dirName:it\n[it]\nDC=corp' /DC=Corp/CN=alice
below many-comparisons "nameConstraints=$(seq -f 'excluded;DNS:%g' -s, 300)" "subjectAltName=$(seq -f DNS:a%g -s, 300)"
subject=/CN=a.team.example ca two-domains dns 'nameConstraints=permitted;DNS:a.team.example,permitted;DNS:b.team.example'
for label in a b; do peer "dns-narrowed-to-$label" 'two-domains dns root' "subjectAltName=DNS:$label.team.example"; done
subject=/CN=a.team.example ca other-domain dns 'nameConstraints=permitted;DNS:other.example'
subject='/CN=Alice Smith' peer dns-narrowed-to-nothing 'other-domain dns root'
# OUTER CONSTRAINT INSIDE OUTSIDE: a second authority narrows the names of the first.
narrowed() {
    ca "$1-inner" "$1" "nameConstraints=permitted;$2"
    peer "$1-inner-inside" "$1-inner $1 root" "subjectAltName=$3"
    peer "$1-inner-outside" "$1-inner $1 root" "subjectAltName=$4"
}
narrowed address IP:10.1.0.0/255.255.0.0 IP:10.1.2.3 IP:10.2.2.3
narrowed email email:.a.sub.example email:me@b.a.sub.example email:me@team.example
narrowed uri URI:a.sub.example URI:x://a.sub.example URI:x://b.sub.example
below subtree-with-maximum 2.5.29.30=critical,DER:300aa0083006820161810101 subjectAltName=DNS:a

## Policies
one=certificatePolicies=1.2.3.1
two=certificatePolicies=1.2.3.2
any=certificatePolicies=2.5.29.32.0
required=policyConstraints=critical,requireExplicitPolicy:0
qualified='@it\n[it]\npolicyIdentifier=1.2.3.1\nCPS.1=file:/none'
peer policy-critical root certificatePolicies=critical,1.2.3.1
peer policy-qualified root "certificatePolicies=$qualified"
peer policy-critical-qualified root "certificatePolicies=critical,$qualified"
peer policy-required-by-itself root "$required"
below policy-different "$one" "$two"
below policy-limits-critical 'policyConstraints=critical,inhibitPolicyMapping:0\ninhibitAnyPolicy=critical,0'
below policy-required-same "$one\n$required" "$one"
below policy-required-different "$one\n$required" "$two"
below policy-required-missing "$one\n$required"
below policy-required-not-critical "$one\npolicyConstraints=requireExplicitPolicy:0"
below policy-required-without-own "$required" "$one"
below policy-required-after-1 policyConstraints=requireExplicitPolicy:1
below policy-required-after-2 policyConstraints=requireExplicitPolicy:2
below policy-required-any-above "$any\n$required" "$one"
below policy-required-any-below "$one\n$required" "$any"
below policy-required-any-inhibited "$one\n$required\ninhibitAnyPolicy=critical,0" "$any"
below policy-required-any-inhibited-later "$one\n$required\ninhibitAnyPolicy=critical,1" "$any"
below policy-mapped "$one\n$required\npolicyMappings=critical,1.2.3.1:1.2.3.2" "$two"
below policy-mapped-away "$one\n$required\npolicyMappings=1.2.3.1:1.2.3.2" "$one"
below policy-mapped-to-any "$one\npolicyMappings=1.2.3.1:2.5.29.32.0" "$one"
ca no-mapping root "$one\n$required,inhibitPolicyMapping:0"
ca mapping no-mapping "$one\npolicyMappings=1.2.3.1:1.2.3.2"
peer policy-mapping-inhibited 'mapping no-mapping root' "$two"

## Random hierarchies with path lengths, policies, name constraints, self-issued authorities and any order
RANDOM=1
# ONE-IN CHOICE...: sometimes adds one of the choices to `more`.
maybe() { if ((RANDOM % $1 == 0)); then more+="\n${*:2 + RANDOM % ($# - 1):1}"; fi; }
policies() {
    maybe 1 "$one" "$one" "$two" "$any" "$any" "$one,1.2.3.2" ''
    maybe 4 policyConstraints={requireExplicitPolicy,inhibitPolicyMapping}:{0,1,2}
}
for number in $(seq 100); do
    issuers=root name=root
    for ((level = 1 + RANDOM % 3; level > 0; level--)); do
        more='' length=''
        policies
        maybe 5 inhibitAnyPolicy=critical,{0,1}
        maybe 5 policyMappings={1.2.3.1:1.2.3.2,1.2.3.2:1.2.3.1}
        maybe 3 nameConstraints={permitted,permitted,excluded}\;{DNS:{a.,}team.example,email:team.example,IP:10.0.0.0/255.0.0.0}
        if ((RANDOM % 3 == 0)); then length=,pathlen:$((RANDOM % 3)); fi
        if ((RANDOM % 5 > 0)); then name="Level $level"; fi
        issue "random-$number-$level" "${issuers%% *}" "/CN=$name" "$authority$length$more"
        issuers="random-$number-$level $issuers"
    done
    more=
    policies
    maybe 1 subjectAltName={DNS:{a.team,x.a.team,b.team,other}.example,email:ann@{team,other}.example,IP:1{0,1}.1.2.3}
    key=p256 issue "random-$number" "${issuers%% *}" '/CN=Alice Smith' "$leaf$more"
    read -ra sent <<< "${issuers% root}"
    turn=$((RANDOM % 3 == 0 ? RANDOM % ${#sent[@]} : 0))
    row "random-$number" "random-$number" "${sent[@]:turn}" "${sent[@]:0:turn}"
done

## Algorithms
for kind in p384 p521 rsa1024 rsa2048 rsa-pss ed25519 ed448; do
    key=$kind peer "key-$kind" root
    key=$kind ca "$kind-root" "$kind-root"
    peer "root-key-$kind" "$kind-root"
done
key=rsa1024 trust=key-rsa1024 row trusted-key-rsa1024 key-rsa1024
key=rsa-of-root sign='-md sha1' ca rsa-root rsa-root
rm rsa-of-root.key
for hash in sha1 sha224 sha384 sha512; do
    sign="-md $hash" peer "signed-p256-$hash" root
    sign="-md $hash" peer "signed-p384-$hash" p384-root
    sign="-md $hash" peer "signed-p521-$hash" p521-root
    sign="-md $hash" peer "signed-rsa-$hash" rsa-root
done
sign='-md md5' peer signed-rsa-md5 rsa-root
pss='-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen'
for hash in sha256 sha384 sha512; do sign="-md $hash $pss:digest" peer "signed-pss-$hash" rsa-root; done
sign="$pss:max" peer signed-pss-long-salt rsa-root
trust=signed-rsa-sha1 row trusted-signed-rsa-sha1 signed-rsa-sha1

## Certificates that OpenSSL does not write. Java reads them in another way than x509-parser, or not at all.
# NAME SUBJECT EXTENSIONS 'PERL'
forged() {
    subject=$2 peer "$1" rsa-root "$3"
    forge "$1" "$4"
}
forged repeated-extension /CN=alice 'keyUsage=digitalSignature\n2.5.29.99=DER:03020780' 's/\x06\x03\x55\x1d\x63/\x06\x03\x55\x1d\x0f/'
forged subject-with-empty-part /CN=admin/OU=xxxx "$leaf" 's/\x31\x0d\x30\x0b(.{5})\x0c\x04xxxx/\x31\0\x31\x0b\x30\x09$1\x0c\x02xx/s'
forged subject-with-padded-type /CN=xadmin "$leaf" 's/\x06\x03\x55\x04\x03\x0c\x06x/\x06\x04\x55\x04\x80\x03\x0c\x05/'
forged subject-with-two-values /CN=adminxxx "$leaf" 's/\x0c\x08adminxxx/\x0c\x05admin\x0c\x01x/'
forged padded-extension /CN=alice '2.5.29.165=critical,DER:0500' 's/\x55\x1d\x81\x25/\x55\x1d\x80\x25/'
peer usage-with-trailing-bytes root 2.5.29.15=critical,DER:030207800500
issue trailing-ca root /CN=trailing 2.5.29.19=critical,DER:30030101ff0500
peer issuer-with-trailing-bytes 'trailing-ca root'
issue endless-ca root /CN=endless 2.5.29.19=critical,DER:300a0101ff020500ffffffff
peer path-length-too-large 'endless-ca root'
subject=/ ca nameless-ca root subjectAltName=critical,DNS:localhost
peer issuer-without-name 'nameless-ca root'
sign="$pss:digest" peer signed-pss-other-mask rsa-root
forge signed-pss-other-mask 's/\x0d\x01\x01\x08/\x0d\x01\x01\x09/g' "$pss:digest"

## Hosts
# NAME SUBJECT ALTERNATIVE-NAMES HOST...
hosts() {
    key=p256 issue "$1" root "$2" "$leaf${3:+\nsubjectAltName=$3}"
    for each in "${@:4}"; do host=$each row "$1-for-$each" "$1"; done
}
hosts names /CN=common DNS:Kafka.example,IP:127.0.0.1,IP:::1 kafka.example kafka.example. other common 127.0.0.1 127.0.0.2 ::1
hosts common /CN=first/CN=kafka '' kafka first
hosts common-address /CN=127.0.0.1 '' 127.0.0.1
hosts common-beside-address /CN=kafka IP:127.0.0.1 kafka
hosts address-as-name /CN=alice DNS:127.0.0.1 127.0.0.1
hosts wildcards /CN=alice 'DNS:*.a.example,DNS:b-*.example,DNS:c.*.example,DNS:*' x.a.example x.y.a.example a.example \
    b-0.example c.x.example single
hosts numbers /CN=alice DNS:kafka.1,DNS:123456789012 kafka.1 kafka.2 123456789012
hosts unicode /CN=alice 'DNS:x*.a.example,DNS:xn--*.b.example,DNS:*.c.example' xn--bcher-kva.{a,b,c}.example
hosts underscore /CN=alice DNS:kafka_1 kafka_1
hosts malformed /CN=kafka URI:no-scheme,DNS:kafka,DNS:other,IP:127.0.0.1 kafka other 127.0.0.1
hosts short-address /CN=alice DNS:127.1,DNS:4711 127.1 4711
hosts odd-labels /CN=alice 'DNS:*.example' kafka-.example "$(printf a%063d 0).example"
key=p256 issue unreadable-name root /CN=kafka 2.5.29.17=DER:30038201ff
host=kafka row unreadable-name unreadable-name
