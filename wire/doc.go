// Package wire encodes and decodes the two protocols of Parley.
//
// The classic protocol is the one of the exercise ([AppendClassic], [ParseClassic]). Its
// frames have 1,024 bytes and no length field. Many clients do not pad them, so
// transport/classic finds their ends. The framed protocol is for the client library, and between nodes. It begins with a hello
// ([AppendHello], [ParseHello], [ReadWelcome]), and continues with frames that begin with
// their length ([Frame], [FrameReader], [AppendFrame]).
//
// docs/protocol.md describes both.
package wire
