package rpc

import (
	"cmp"
	"context"
	"errors"

	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/proto"

	"github.com/parley-chat/parley/api/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
)

// Send sends a message for a client that another gateway has already logged in, such as a webhook. svc and
// id are the results of that login, and ctx must carry the client's address. The message shares its session,
// quotas, time limit and metrics with the client's gRPC calls. The error is a gRPC status.
func (g *Gateway) Send(ctx context.Context, svc parley.Service, id parley.Identity, message parley.Command) (parley.Result, error) {
	return g.runCommand(ctx, parleyv1.ChatService_Send_FullMethodName, g.callers.loggedIn(svc, id), message)
}

// ConfirmByLink confirms an urgent message for an anonymous client of another gateway. ctx and the error
// are as for [Gateway.Send].
func (g *Gateway) ConfirmByLink(ctx context.Context, secret parley.Secret) error {
	command := parley.ConfirmByLink{Secret: secret}
	_, err := g.runCommand(ctx, parleyv1.ChatService_ConfirmByLink_FullMethodName, g.callers.anonymous(ctx), command)
	return err
}

// runCommand runs a command for a known caller. The metrics count it as a call of method.
func (g *Gateway) runCommand(ctx context.Context, method string, by *caller, command parley.Command) (r parley.Result, err error) {
	ctx, end := g.observe(ctx, method)
	c := callOf(ctx)
	defer func() {
		if p := recover(); p != nil {
			err = g.panicked(c, p)
		}
		end(err)
	}()
	if err := c.start(ctx); err != nil {
		return r, err
	}
	c.caller = by
	limit := c.startTimeLimit()
	defer limit.Stop()
	return g.do(ctx, command, nil)
}

// Read decodes the request of a call into in. It gives up when ctx ends.
type Read func(ctx context.Context, in proto.Message) error

// Invoke runs a unary method of parley.v1 for another gateway, such as JSON over HTTP. ctx must carry
// the client's address and authorization, as the context of a gRPC call does. write gets the
// response, and must not return before it has been sent. The error is a gRPC status.
func (g *Gateway) Invoke(ctx context.Context, method string, read Read, write func(proto.Message)) error {
	for _, m := range parleyv1.ChatService_ServiceDesc.Methods {
		if m.MethodName != method {
			continue
		}
		ctx, end := g.observe(ctx, "/"+parleyv1.ChatService_ServiceDesc.ServiceName+"/"+method)
		response, err := m.Handler(&chat{g: g}, ctx, func(in any) error { return read.receive(ctx, in) }, g.unary)
		if err == nil {
			deliver(response, write)
		}
		end(err)
		return err
	}
	return newStatus(parley.CodeUnsupported, "parley.v1.ChatService has no method "+method)
}

func (r Read) receive(ctx context.Context, in any) error {
	c := callOf(ctx)
	if err := c.start(ctx); err != nil {
		return err
	}
	if err := r(ctx, in.(proto.Message)); err != nil {
		if _, named := errors.AsType[*parley.Error](err); !named {
			err = parley.Errorf(parley.CodeBadRequest, "%v", err)
		}
		return cmp.Or(c.start(ctx), StatusOf(err))
	}
	return nil
}

// deliver calls write with a response, and then releases the memory reserved for it.
func deliver(response any, write func(proto.Message)) {
	if a, ok := response.(*trackedResponse); ok {
		defer a.release()
		response = a.Message
	}
	write(response.(proto.Message))
}

// observe sets up a call that did not come through gRPC: its state, its time limit and its metrics.
// The caller must call end with the outcome.
func (g *Gateway) observe(ctx context.Context, fullName string) (_ context.Context, end func(error)) {
	ctx, _ = g.begin(ctx, &tap.Info{FullMethodName: fullName}) // it never fails
	observer{g}.HandleRPC(ctx, &stats.Begin{})
	return ctx, func(err error) {
		observer{g}.HandleRPC(ctx, &stats.End{Error: err})
		callOf(ctx).cancel(nil)
	}
}
