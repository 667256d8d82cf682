module github.com/parley-chat/parley/test/senders

go 1.26.0

require (
	github.com/parley-chat/parley v0.0.0
	github.com/slack-go/slack v0.36.0
)

require (
	github.com/gorilla/websocket v1.5.3 // indirect
	golang.org/x/sync v0.25.0 // indirect
	golang.org/x/text v0.44.0 // indirect
)

replace github.com/parley-chat/parley => ../..
