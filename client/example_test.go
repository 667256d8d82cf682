package client_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/wire"
	"github.com/parley-chat/parley/wire/mux"
)

// Commands of a session take effect once, even if servers or connections fail.
func Example() {
	addr, stop := serve()
	defer stop()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	c, err := client.New(client.Config{Servers: []string{addr}})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	s := c.Session()
	for _, cmd := range []parley.Command{
		parley.CreateUser{Name: "bob"},
		parley.Send{From: "ann", To: "bob", Body: "hello"},
		parley.Send{From: "ann", To: "nobody", Body: "hello?"},
	} {
		r, err := s.Do(ctx, cmd)
		if err != nil {
			fmt.Println("no answer:", err)
			return
		}
		fmt.Println(r.Code)
	}
	// Output:
	// ok
	// ok
	// no such user
}

// Receive returns unread messages, then new ones. It acknowledges them when they were read.
func ExampleClient_Receive() {
	addr, stop := serve()
	defer stop()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	c, err := client.New(client.Config{Servers: []string{addr}})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	s := c.Session()
	for _, cmd := range []parley.Command{
		parley.CreateUser{Name: "bob"},
		parley.Send{From: "ann", To: "bob", Body: "hello"},
		parley.Send{From: "ann", To: "bob", Body: "bye"},
	} {
		if _, err := s.Do(ctx, cmd); err != nil {
			fmt.Println(err)
			return
		}
	}
	for m, err := range c.Receive(ctx, "bob", 0) {
		if err != nil {
			fmt.Println(err) // the user was deleted, or ctx has ended
			return
		}
		fmt.Printf("%s: %s\n", m.From, m.Body)
		if m.Body == "bye" {
			break
		}
	}
	// Output:
	// ann: hello
	// ann: bye
}

// serve runs a cluster of one node in memory.
func serve() (addr string, stop func()) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	fake := parleytest.NewFake()
	go func() {
		for {
			nc, err := ln.Accept()
			if err != nil {
				return
			}
			br := bufio.NewReader(nc)
			if _, err := io.ReadFull(br, make([]byte, wire.ClassicFrame)); err != nil { // the hello
				nc.Close()
				continue
			}
			nc.Write(wire.AppendWelcome(nil, wire.Welcome{Node: "n1", MaxFrame: wire.DefaultMaxFrame, Idle: 90 * time.Second}))
			go mux.Serve(context.Background(), nc, br, mux.ServerConfig{Service: parleytest.For(fake)})
		}
	}()
	return ln.Addr().String(), func() { ln.Close(); fake.Close() }
}
