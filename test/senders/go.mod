module github.com/parley-chat/parley/test/senders

go 1.26.0

require (
	github.com/parley-chat/parley v0.0.0
	github.com/slack-go/slack v0.36.0
)

require (
	github.com/fxamacker/cbor/v2 v2.10.0 // indirect
	github.com/gorilla/websocket v1.5.3 // indirect
	github.com/x448/float16 v0.8.4 // indirect
	golang.org/x/sync v0.25.0 // indirect
	golang.org/x/text v0.45.0 // indirect
)

replace github.com/parley-chat/parley => ../..
