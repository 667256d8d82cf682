#!/usr/bin/env bash
# github.com/zitadel/oidc/v3 v3.53.0: the claim "email_verified": false is never sent.
#
# The field has the tag omitempty. So a provider that knows an address to be unverified says nothing, like one that does
# not have the claim at all. A client must therefore take a missing claim for false.
#
# Output seen:
#   true: {"sub":"1","email":"ann@example.org","email_verified":true}
#   false: {"sub":"1","email":"ann@example.org"}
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

	"github.com/zitadel/oidc/v3/pkg/oidc"
)

func main() {
	for _, verified := range []oidc.Bool{true, false} {
		email := oidc.UserInfoEmail{Email: "ann@example.org", EmailVerified: verified}
		text, err := json.Marshal(&oidc.UserInfo{Subject: "1", UserInfoEmail: email})
		if err != nil {
			panic(err)
		}
		fmt.Printf("%t: %s\n", verified, text)
	}
}
GO
go mod init finding 2> /dev/null
go get github.com/zitadel/oidc/v3@v3.53.0 2> /dev/null
go run -mod=mod . | tee seen
diff - seen <<'SEEN'
true: {"sub":"1","email":"ann@example.org","email_verified":true}
false: {"sub":"1","email":"ann@example.org"}
SEEN
