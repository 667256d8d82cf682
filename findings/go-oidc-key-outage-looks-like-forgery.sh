#!/usr/bin/env bash
# github.com/coreos/go-oidc/v3 v3.22.0: if the provider's keys cannot be fetched, Verify returns a bare text.
#
# It begins with "failed to verify signature", as for a token with a wrong signature, and wraps nothing. So neither
# errors.Is nor errors.As can tell that the provider is down. The key set itself does wrap the cause.
#
# Output seen, for a valid token while the endpoint of the keys is unreachable:
#   key set: wraps the cause: true
#   Verify: wraps the cause: false, begins with "failed to verify signature"
#
# The script fails if that has changed.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat > main.go <<'GO'
package main

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/coreos/go-oidc/v3/oidc/oidctest"
)

var errDown = errors.New("the network is down")

type down struct{}

func (down) RoundTrip(*http.Request) (*http.Response, error) { return nil, errDown }

func main() {
	const issuer = "https://login.example.org"
	key, _ := rsa.GenerateKey(rand.Reader, 2048)
	claims := fmt.Sprintf(`{"iss":%q,"aud":"app","sub":"1","exp":%d}`, issuer, time.Now().Add(time.Hour).Unix())
	token := oidctest.SignIDToken(key, "1", oidc.RS256, claims)

	ctx := oidc.ClientContext(context.Background(), &http.Client{Transport: down{}})
	keys := oidc.NewRemoteKeySet(ctx, issuer+"/keys")
	_, err := keys.VerifySignature(ctx, token)
	fmt.Println("key set: wraps the cause:", errors.Is(err, errDown))
	_, err = oidc.NewVerifier(issuer, keys, &oidc.Config{ClientID: "app"}).Verify(ctx, token)
	start, _, _ := strings.Cut(err.Error(), ":")
	fmt.Printf("Verify: wraps the cause: %v, begins with %q\n", errors.Is(err, errDown), start)
}
GO
go mod init finding > /dev/null 2>&1
go get github.com/coreos/go-oidc/v3/oidc@v3.22.0 > /dev/null 2>&1
go run . | tee seen
diff seen - <<'END'
key set: wraps the cause: true
Verify: wraps the cause: false, begins with "failed to verify signature"
END
