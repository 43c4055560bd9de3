//! The recipes, in the words of `recipes.sh`.

/// As what a certificate is accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum As {
    Both,
    Server,
    Client,
    Neither,
}

use As::{Both, Client, Neither, Server};

/// Python and Hearth agree about these: the verdict, and the recipe. The host is `alpha.lab.example` unless the recipe
/// writes the file `host`.
#[rustfmt::skip]
pub(crate) const LEAVES: &[(As, &str)] = &[
    (Both, r#"leaf "$LEAF""#),
    (Both, "openssl req -new -key me.key -subj /CN=alpha.lab.example | openssl x509 -req -CA ca.pem -CAkey ca.key -out me.pem"),
    (Both, r#"openssl req -x509 -key me.key -CA ca.pem -CAkey ca.key -subj /CN=alpha -addext "$HOST" -out me.pem"#),
    (Neither, r#"leaf "$LEAF" -days -1"#),
    (Neither, "sign me ca /CN=alpha.lab.example '' -days -1"),
    (Neither, r#"leaf "$LEAF"; sign other other /CN=other "$CA"; cp other.pem trust"#),
    (Neither, r#"sign me ca /CN=alpha.lab.example ''; sign other other /CN=lab "$CA"; cp other.pem trust"#),
    (Neither, r#"sign other other /CN=other "$CA"; sign me other /CN=alpha "$LEAF"; cat other.pem >>me.pem"#),
    (Neither, r#"sign me ca /CN=lab ''; echo lab >host"#),
    // Purposes.
    (Server, r#"leaf "$LEAF;extendedKeyUsage=serverAuth""#),
    (Client, r#"leaf "$LEAF;extendedKeyUsage=clientAuth""#),
    (Neither, r#"leaf "$LEAF;extendedKeyUsage=anyExtendedKeyUsage""#),
    (Neither, r#"leaf "$LEAF;keyUsage=keyCertSign""#),
    (Both, r#"leaf "$LEAF;keyUsage=critical,digitalSignature;extendedKeyUsage=critical,serverAuth,clientAuth""#),
    (Server, r#"leaf "$LEAF;nsCertType=server""#),
    (Client, r#"leaf "$LEAF;nsCertType=client""#),
    (Neither, r#"leaf "$LEAF;1.2.3.4=critical,ASN1:NULL""#),
    (Both, r#"leaf "$LEAF;1.2.3.4=ASN1:NULL;certificatePolicies=critical,1.2.3.5""#),
    // Hosts.
    (Both, "sign me ca /CN=alpha.lab.example subjectAltName=IP:10.0.0.1"),
    (Both, "sign me ca '/CN=*.lab.example' ''"),
    (Both, "sign me ca /CN=first/CN=ALPHA.lab.example ''"),
    (Both, "leaf 'subjectAltName=DNS:*.LAB.example'"),
    (Both, "leaf subjectAltName=IP:10.0.0.1; echo 10.0.0.1 >host"),
    (Both, "leaf subjectAltName=IP:fd00::1; echo fd00::1 >host"),
    (Both, "leaf subjectAltName=DNS:my_host; echo my_host >host"),
    (Client, "sign me ca /CN=alpha.lab.example subjectAltName=DNS:beta"),
    (Client, "sign me ca /CN=10.0.0.1 ''; echo 10.0.0.1 >host"),
    (Client, "leaf subjectAltName=DNS:10.0.0.1; echo 10.0.0.1 >host"),
    (Client, "leaf 'subjectAltName=DNS:*.example'"),
    (Client, "leaf 'subjectAltName=DNS:*.example'; echo alpha.example >host"),
    (Client, "leaf 'subjectAltName=DNS:al*.lab.example'"),
    (Client, "sign me ca /O=lab subjectAltName=email:alpha.lab.example,URI:alpha.lab.example"),
    // Certificates that are trusted themselves.
    (Both, "openssl req -x509 -key me.key -subj /CN=alpha.lab.example -out me.pem; cp me.pem trust"),
    (Both, r#"own "$LEAF""#),
    (Both, "own ''; echo alpha >host"),
    (Neither, r#"own "$LEAF" -days -1"#),
    (Server, r#"own "$LEAF;extendedKeyUsage=serverAuth""#),
    (Neither, r#"own "$LEAF"; rm trust"#),
    (Neither, r#"own "$LEAF"; sign me me /CN=alpha "$LEAF" -days 50"#),
    (Both, r#"leaf "$LEAF"; cat me.pem ca.pem >trust"#),
];

#[rustfmt::skip]
pub(crate) const AUTHORITIES: &[(As, &str)] = &[
    // Who may sign.
    (Neither, r#"root basicConstraints=CA:FALSE; leaf "$LEAF""#),
    (Neither, r#"root subjectKeyIdentifier=hash; leaf "$LEAF""#),
    (Neither, r#"root 'basicConstraints=CA:TRUE;keyUsage=digitalSignature'; leaf "$LEAF""#),
    (Both, r#"root ''; leaf "$LEAF""#),
    (Both, r#"root keyUsage=keyCertSign; leaf "$LEAF""#),
    (Neither, "below basicConstraints=CA:FALSE"),
    (Neither, "below ''"),
    (Neither, "below keyUsage=keyCertSign"),
    (Neither, "below basicConstraints=CA:FALSE; cat ca.pem mid.pem >trust"),
    (Neither, "below ''; cp mid.pem trust"),
    (Neither, "below basicConstraints=CA:FALSE; mkdir trust; cp ca.pem mid.pem trust; openssl rehash trust"),
    (Both, r#"leaf "$LEAF"; mkdir trust; cp ca.pem ca.key trust; openssl rehash trust"#),
    (Both, r#"below "$CA""#),
    (Both, r#"below "$CA"; cat ca.pem >>me.pem"#),
    (Both, r#"below "$CA"; sign other other /CN=other "$CA"; sign me mid /CN=alpha "$LEAF"; cat other.pem ca.pem mid.pem >>me.pem"#),
    (Both, r#"below "$CA"; sign me mid /CN=alpha "$LEAF"; cat ca.pem mid.pem >trust"#),
    (Both, r#"below "$CA"; sign me mid /CN=alpha "$LEAF"; cat ca.pem mid.pem >own-trust"#),
    (Neither, r#"below "$CA"; sign me mid /CN=alpha "$LEAF""#),
    (Neither, r#"root basicConstraints=CA:TRUE,pathlen:0; below "$CA""#),
    (Neither, r#"root basicConstraints=CA:TRUE,pathlen:0; below "$CA"; cat mid.pem ca.pem >trust"#),
    (Both, "root basicConstraints=CA:TRUE,pathlen:1; below basicConstraints=CA:TRUE,pathlen:0"),
    (Both, r#"root basicConstraints=CA:TRUE,pathlen:0; leaf "basicConstraints=CA:TRUE;$HOST""#),
    (Server, r#"root "$CA;extendedKeyUsage=serverAuth"; leaf "$LEAF""#),
    (Client, r#"below "$CA;extendedKeyUsage=clientAuth""#),
    (Neither, r#"root "$CA;1.2.3.4=critical,ASN1:NULL"; leaf "$LEAF""#),
    (Both, r#"leaf "$LEAF"; sign ca ca '/CN= LAB' "$CA""#),
    // Dates.
    (Neither, r#"leaf "$LEAF"; root "$CA" -days -1"#),
    (Neither, r#"below "$CA" -days -1"#),
    (Neither, r#"below "$CA"; root "$CA" -days -1; cat mid.pem ca.pem >trust"#),
    (Both, r#"leaf "$LEAF"; sign other other /CN=other "$CA" -days -1; cat other.pem ca.pem >trust"#),
    (Both, r#"leaf "$LEAF"; mv ca.pem new.pem; root "$CA" -days -1; cat ca.pem new.pem >trust"#),
    (Both, r#"leaf "$LEAF"; cp ca.pem trust; root "$CA" -days -1; cat ca.pem >>me.pem"#),
    // Trust settings.
    (Both, r#"leaf "$LEAF"; openssl x509 -in ca.pem -trustout -out trust"#),
    (Both, r#"leaf "$LEAF"; openssl x509 -in ca.pem -setalias lab -addtrust anyExtendedKeyUsage -out trust"#),
    (Server, r#"leaf "$LEAF"; openssl x509 -in ca.pem -addtrust serverAuth -out trust"#),
    (Client, r#"leaf "$LEAF"; openssl x509 -in ca.pem -addreject serverAuth -out trust"#),
    (Client, r#"below "$CA"; openssl x509 -in mid.pem -addtrust clientAuth -out trust"#),
];

#[rustfmt::skip]
pub(crate) const CONSTRAINTS: &[(As, &str)] = &[
    (Both, r#"root "$CA;nameConstraints=critical,permitted|DNS:lab.example"; leaf "$LEAF""#),
    (Both, r#"below "$CA;nameConstraints=permitted|DNS:other.example,permitted|DNS:.LAB.example""#),
    (Neither, r#"root "$CA;nameConstraints=permitted|DNS:ab.example"; leaf "$LEAF""#),
    (Neither, r#"root "$CA;nameConstraints=permitted|DNS:other.example"; below "$CA""#),
    (Neither, r#"below "$CA;nameConstraints=permitted|DNS:example,excluded|DNS:alpha.lab.example""#),
    (Neither, r#"root "$CA;nameConstraints=permitted|DNS:other.example"; sign me ca /CN=alpha.lab.example ''"#),
    (Neither, r#"root "$CA;nameConstraints=permitted|DNS:lab.example"; leaf "$HOST,DNS:other.example""#),
    (Both, r#"root "$CA;nameConstraints=permitted|IP:10.0.0.0/255.0.0.0"; leaf "$HOST,IP:10.1.2.3""#),
    (Neither, r#"root "$CA;nameConstraints=permitted|IP:10.0.0.0/255.0.0.0"; leaf "$HOST,IP:11.1.2.3""#),
    (Neither, r#"root "$CA;nameConstraints=permitted|IP:10.0.0.0/255.0.0.0"; leaf "$HOST,IP:::1""#),
    (Both, r#"root "$CA;nameConstraints=permitted|email:lab.example"; leaf "$HOST,email:a@lab.example""#),
    (Neither, r#"root "$CA;nameConstraints=permitted|email:.lab.example"; leaf "$HOST,email:a@lab.example""#),
    (Neither, r#"root "$CA;nameConstraints=excluded|email:lab.example"; sign me ca /CN=alpha/emailAddress=a@lab.example "$LEAF""#),
    (Both, r#"root "$CA;nameConstraints=permitted|URI:.example"; leaf "$HOST,URI:spiffe://lab.example/a""#),
    (Neither, r#"root "$CA;nameConstraints=permitted|URI:lab.example"; leaf "$HOST,URI:spiffe://x.example/lab.example""#),
    (Both, r#"root "$CA;nameConstraints=permitted|dirName:d;[d];O=Lab"; sign me ca /O=lab/CN=alpha "$LEAF""#),
    (Neither, r#"root "$CA;nameConstraints=permitted|dirName:d;[d];O=Lab"; leaf "$LEAF""#),
];

#[rustfmt::skip]
pub(crate) const KEYS_AND_FILES: &[(As, &str)] = &[
    (Both, "key me -algorithm rsa; cp me.key ca.key; root ''; sign me ca /CN=alpha.lab.example ''"),
    (Both, r#"key ca -algorithm rsa; root "$CA" -sha1; leaf "$LEAF" -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest"#),
    (Both, r#"key ca -algorithm ed25519; key me -algorithm ed25519; root "$CA"; leaf "$LEAF""#),
    (Both, r#"key ca -algorithm ec -pkeyopt ec_paramgen_curve:P-521; key me -algorithm ec -pkeyopt ec_paramgen_curve:P-384; root "$CA"; leaf "$LEAF" -sha384"#),
    (Neither, r#"leaf "$LEAF" -sha1"#),
    (Neither, r#"key me -algorithm rsa -pkeyopt rsa_keygen_bits:1024; leaf "$LEAF""#),
    (Neither, r#"key ca -algorithm rsa -pkeyopt rsa_keygen_bits:1024; root "$CA"; leaf "$LEAF""#),
    (Both, r#"openssl ecparam -name prime256v1 -genkey -out me.key; openssl pkey -in me.key -pubout -out me.pub; leaf "$LEAF""#),
    (Both, r#"leaf "$LEAF"; openssl pkcs8 -topk8 -in me.key -passout pass:secret -out new.key; mv new.key me.key; marked me.key"#),
    (Both, r#"leaf "$LEAF"; sign other other /CN=other "$CA"; marked me.pem me.key ca.pem other.pem; cat ca.pem other.pem >trust"#),
    (Both, r#"leaf "$LEAF"; sign other other /CN=other "$CA"; marked ca.pem other.pem; cat other.pem ca.pem >trust"#),
    (Both, r#"leaf "$LEAF"; { printf 'Gr\374\337e\n'; openssl x509 -in ca.pem -text; } >trust"#),
    (Both, r#"leaf "$LEAF"; cat me.key me.pem >both; cp both me.key; cp both me.pem"#),
    (Neither, r#"leaf "$LEAF"; sign other other /CN=other "$CA"; sed 's/^/# /' ca.pem | cat - other.pem >trust"#),
];

/// Only Hearth accepts these, in both roles; `Roots::as_python` refuses them. `docs/reference/compatibility.md` lists them.
#[rustfmt::skip]
pub(crate) const ONLY_HEARTH: &[&str] = &[
    r#"below "$CA"; cp mid.pem trust"#,
    r#"leaf "$LEAF"; cp me.pem trust"#,
    r#"leaf "$LEAF"; mkdir trust; cp ca.pem trust"#,
    r#"leaf "$LEAF"; utf16 ca.pem"#,
];

/// Only Python accepts these: the recipe, and Hearth's reason as their owner or else as their judge.
/// `docs/reference/compatibility.md` lists them.
#[rustfmt::skip]
pub(crate) const ONLY_PYTHON: &[(&str, &str)] = &[
    (r#"key me -algorithm rsa-pss; leaf "$LEAF""#, "is RSA-PSS, which Hearth cannot use"),
    (r#"key ca -algorithm ec -pkeyopt ec_paramgen_curve:brainpoolP256r1; root "$CA"; leaf "$LEAF""#, "\"CN=lab\" is ECDSA with the curve"),
    (r#"leaf "$LEAF" -sha224"#, "sign it again with SHA-256"),
    (r#"key ca -algorithm rsa; root "$CA"; leaf "$LEAF" -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max"#, "rsa_pss_saltlen:digest"),
    (r#"leaf "$LEAF"; openssl ec -in me.key -aes256 -passout pass:secret -out new.key; mv new.key me.key"#, "openssl pkcs8 -topk8"),
    (r#"leaf "$LEAF"; openssl pkcs8 -topk8 -v1 PBE-SHA1-3DES -in me.key -passout pass:secret -out new.key; mv new.key me.key"#, "openssl pkcs8 -topk8"),
];
