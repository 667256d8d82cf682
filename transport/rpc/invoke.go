package rpc

import (
	"cmp"
	"context"

	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/proto"

	"github.com/parley-chat/parley"
	parleyv1 "github.com/parley-chat/parley/api/parley/v1"
)

// Read reads the request of a call, until ctx ends.
type Read func(ctx context.Context, in proto.Message) error

// Invoke makes a call of parley.v1 that has come by another protocol than gRPC. The context has
// the client's address and authorization, as that of a gRPC call. write is called with the response, and returns
// when the client has it. The error is a status.
func (g *Gateway) Invoke(ctx context.Context, method string, read Read, write func(proto.Message)) error {
	for _, m := range parleyv1.ChatService_ServiceDesc.Methods {
		if m.MethodName != method {
			continue
		}
		ctx, end := g.observe(ctx, method)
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
		return cmp.Or(c.start(ctx), newStatus(parley.CodeBadRequest, err.Error()))
	}
	return nil
}

// deliver calls write with a response, and then returns its memory.
func deliver(response any, write func(proto.Message)) {
	if a, ok := response.(*answer); ok {
		defer a.release()
		response = a.Message
	}
	write(response.(proto.Message))
}

// observe does at the beginning of a call what gRPC does for its own ones. The caller must call end with the outcome.
func (g *Gateway) observe(ctx context.Context, method string) (_ context.Context, end func(error)) {
	ctx, _ = g.begin(ctx, &tap.Info{FullMethodName: "/" + parleyv1.ChatService_ServiceDesc.ServiceName + "/" + method}) // it never fails
	observer{g}.HandleRPC(ctx, &stats.Begin{})
	return ctx, func(err error) {
		observer{g}.HandleRPC(ctx, &stats.End{Error: err})
		callOf(ctx).cancel(nil)
	}
}
