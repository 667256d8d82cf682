#!/usr/bin/env bash
# github.com/letsencrypt/pebble/v2 v2.10.3: PEBBLE_AUTHZREUSE=0 still reuses a valid authorization in 1 % of the orders.
#
# The README calls the variable the percentage of reuse, and pebble logs "0% of the time". But
# wfe.go makes a new authorization only if rand.Intn(100) > percent, which is false for 0 > 0. So a test that expects a
# challenge in each order fails now and then.
#
# Output seen:
#   Configured to attempt authz reuse for each identifier 0% of the time
#   of 2000 orders, some reused the authorization
#
# The script fails if that has changed.
set -euo pipefail
dir=$(mktemp -d)
trap 'kill $pebble; rm -rf "$dir"' EXIT
cd "$dir"
GOBIN=$dir go install github.com/letsencrypt/pebble/v2/cmd/pebble@v2.10.3
certs=$(go env GOMODCACHE)/github.com/letsencrypt/pebble/v2@v2.10.3/test/certs
cat > pebble.json <<END
{"pebble": {"listenAddress": "127.0.0.1:14043", "certificate": "$certs/localhost/cert.pem", "privateKey": "$certs/localhost/key.pem"}}
END
PEBBLE_AUTHZREUSE=0 PEBBLE_VA_ALWAYS_VALID=1 PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 ./pebble -config pebble.json > log 2>&1 &
pebble=$!

cat > main.go <<'END'
package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"fmt"
	"log"

	"github.com/mholt/acmez/v3/acme"
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	ctx, client := context.Background(), &acme.Client{Directory: "https://127.0.0.1:14043/dir"}
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	account := must(client.NewAccount(ctx, acme.Account{PrivateKey: key, TermsOfServiceAgreed: true}))
	order := func() string {
		names := []acme.Identifier{{Type: "dns", Value: "example.org"}}
		return must(client.NewOrder(ctx, account, acme.Order{Identifiers: names})).Authorizations[0]
	}
	first := order()
	authorization := must(client.GetAuthorization(ctx, account, first))
	must(client.InitiateChallenge(ctx, account, authorization.Challenges[0]))
	must(client.PollAuthorization(ctx, account, authorization))
	for range 2000 {
		if order() == first {
			fmt.Println("of 2000 orders, some reused the authorization")
			return
		}
	}
	log.Fatal("no order reused the authorization")
}
END
go mod init finding 2> /dev/null
go get github.com/mholt/acmez/v3/acme@v3.1.7 2> /dev/null
go build -o finding .
until grep -q 'Listening on' log; do kill -0 $pebble; sleep 0.1; done
grep -o 'Configured to attempt authz reuse.*' log
SSL_CERT_FILE=$certs/pebble.minica.pem ./finding
