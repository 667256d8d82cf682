// Package mux multiplexes requests over a framed connection, once its handshake is done. [Conn] is
// the client's end. [Serve] is the server's end, for any [parley.Service].
//
// Many commands, queries and watches share one connection. Commands reach the service in the
// order of the calls of [Conn.Do].
package mux
