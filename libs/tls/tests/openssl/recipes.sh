# shellcheck shell=sh disable=SC2034
# The words of the recipes. Each runs in a directory of its own, which has the usual keys and the authority ca.pem. It
# leaves the certificate me.pem with the key me.key, and `trust`: ca.pem unless it makes another file or a directory.
set -eu

CA='basicConstraints=critical,CA:TRUE;keyUsage=keyCertSign'
HOST='subjectAltName=DNS:alpha.lab.example'
LEAF="basicConstraints=CA:FALSE;$HOST"

# key NAME [OPTIONS]
key() {
    name=$1
    shift
    [ $# -gt 0 ] || set -- -algorithm ec -pkeyopt ec_paramgen_curve:P-256
    openssl genpkey -out "$name.key" -quiet "$@"
    openssl pkey -in "$name.key" -pubout -out "$name.pub"
}

# sign NAME ISSUER SUBJECT EXTENSIONS [OPTIONS]: semicolons divide the extensions, and | stands for one inside of
# them. Without any, the certificate has version 1.
sign() {
    name=$1 issuer=$2 subject=$3 extensions=$4
    shift 4
    if [ -n "$extensions" ]; then
        echo "$extensions" | tr ';|' '\n;' >extensions
        set -- -extfile extensions "$@"
    fi
    if [ "$name" = "$issuer" ]; then
        set -- -key "$name.key" "$@"
    else
        set -- -force_pubkey "$name.pub" -CA "$issuer.pem" -CAkey "$issuer.key" "$@"
    fi
    openssl x509 -new -subj "$subject" -days 100 -out "$name.pem" "$@"
}

# root EXTENSIONS [OPTIONS], leaf EXTENSIONS [OPTIONS], own EXTENSIONS [OPTIONS]: the last is self-signed and trusted.
root() { sign ca ca /CN=lab "$@"; }
leaf() { sign me ca /CN=alpha "$@"; }
own() {
    sign me me /CN=alpha "$@"
    cp me.pem trust
}

# below EXTENSIONS [OPTIONS]: an authority between the root and the certificate, in whose file it stands.
below() {
    sign mid ca /CN=mid "$@"
    sign me mid /CN=alpha "$LEAF"
    cat mid.pem >>me.pem
}

# marked FILE...: puts a byte order mark in front of each file, and CRLF at the ends of its lines.
marked() {
    for file; do
        { printf '\357\273\277' && awk '{ printf "%s\r\n", $0 }' "$file"; } >marked
        mv marked "$file"
    done
}

# utf16 FILE...
utf16() {
    for file; do
        iconv -f UTF-8 -t UTF-16 "$file" >utf16
        mv utf16 "$file"
    done
}
