#!/usr/bin/env bash
# github.com/SherClockHolmes/webpush-go v1.4.0: Options.VapidExpiration has no effect.
#
# The option is documented as the time at which the VAPID token (RFC 8292) expires. The library passes it to the
# function that makes the token, and that function always takes 12 hours from now.
#
# Output seen:
#   asked for 1h0m0s, got 12h0m0s
#   asked for 23h0m0s, got 12h0m0s
#
# The script fails if that has changed.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat > main.go <<'GO'
package main

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	webpush "github.com/SherClockHolmes/webpush-go"
)

type printer struct{}

func (printer) Do(r *http.Request) (*http.Response, error) {
	claims, _ := base64.RawURLEncoding.DecodeString(strings.Split(r.Header.Get("Authorization"), ".")[1])
	var token struct{ Exp int64 }
	err := json.Unmarshal(claims, &token)
	fmt.Println("got", time.Until(time.Unix(token.Exp, 0)).Round(time.Hour))
	return &http.Response{StatusCode: 201}, err
}

func main() {
	private, public, _ := webpush.GenerateVAPIDKeys()
	_, device, _ := webpush.GenerateVAPIDKeys()
	to := &webpush.Subscription{Endpoint: "https://push.example.org/1", Keys: webpush.Keys{P256dh: device, Auth: strings.Repeat("A", 22)}}
	for _, d := range []time.Duration{time.Hour, 23 * time.Hour} {
		fmt.Printf("asked for %v, ", d)
		if _, err := webpush.SendNotification([]byte("hello"), to, &webpush.Options{
			HTTPClient: printer{}, Subscriber: "ann@example.org", VAPIDPrivateKey: private, VAPIDPublicKey: public,
			VapidExpiration: time.Now().Add(d),
		}); err != nil {
			panic(err)
		}
	}
}
GO
go mod init finding > /dev/null 2>&1
go get github.com/SherClockHolmes/webpush-go@v1.4.0 > /dev/null 2>&1
go run . | tee seen
diff seen - <<'EOF'
asked for 1h0m0s, got 12h0m0s
asked for 23h0m0s, got 12h0m0s
EOF
