#!/usr/bin/env bash
# github.com/zitadel/oidc/v3 v3.53.0: the token endpoint looks at the code before it authenticates the client.
#
# With a code that it does not know, a right and a wrong client secret get the same answer: invalid_grant, and not
# invalid_client (RFC 6749, 5.2). So a setup command cannot check a secret with a made-up code. A wrong secret shows
# only when somebody logs in. The same endpoint does check the client first for a refresh token.
#
# Output seen:
#   authorization_code, secret secret: invalid_grant
#   authorization_code, secret wrong: invalid_grant
#   refresh_token, secret secret: invalid_grant
#   refresh_token, secret wrong: invalid_client
#
# The script fails if that has changed.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat > main.go <<'GO'
package main

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"strings"

	"github.com/zitadel/oidc/v3/example/server/exampleop"
	"github.com/zitadel/oidc/v3/example/server/storage"
)

func main() {
	const issuer = "http://localhost/"
	storage.RegisterClients(storage.WebClient("web", "secret"))
	store := storage.NewStorage(storage.NewUserStore(issuer))
	provider := exampleop.SetupServer(issuer, store, slog.New(slog.DiscardHandler), false)
	for _, grant := range []string{"authorization_code", "refresh_token"} {
		for _, secret := range []string{"secret", "wrong"} {
			form := "grant_type=" + grant + "&code=unknown&refresh_token=unknown"
			request := httptest.NewRequest("POST", issuer+"oauth/token", strings.NewReader(form))
			request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			request.SetBasicAuth("web", secret)
			response := httptest.NewRecorder()
			provider.ServeHTTP(response, request)
			var answer struct{ Error string }
			if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
				panic(err)
			}
			fmt.Printf("%s, secret %s: %s\n", grant, secret, answer.Error)
		}
	}
}
GO
go mod init finding 2> /dev/null
go get github.com/zitadel/oidc/v3@v3.53.0 2> /dev/null
go run -mod=mod . | tee seen
diff - seen <<'SEEN'
authorization_code, secret secret: invalid_grant
authorization_code, secret wrong: invalid_grant
refresh_token, secret secret: invalid_grant
refresh_token, secret wrong: invalid_client
SEEN
