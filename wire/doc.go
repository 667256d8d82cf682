// Package wire encodes and decodes Parley's own two protocols. docs/protocol.md specifies both.
//
// The classic protocol is a text protocol for simple clients ([AppendClassic], [ParseClassic]). Its
// frames have a fixed size of 1,024 bytes and no length field. Many clients do not pad their frames
// to that size, so package transport/classic has the job of finding where each one ends.
//
// The framed protocol is a binary protocol for the client library, and for calls between nodes. It
// begins with a handshake in classic frames ([AppendHello], [ParseHello], [ReadWelcome]), and
// continues with length-prefixed frames ([Frame], [FrameReader], [AppendFrame]).
package wire
