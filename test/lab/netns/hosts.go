package netns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"slices"
	"time"
)

// Hosts are the hosts of a [Net] or a [WAN]. Its methods may be called concurrently.
type Hosts struct {
	names  []string // host i has the address subnet.(i+1)
	spaces map[string]*space
}

const subnet = "10.77.0."

// create makes a namespace for each name, if this machine has the programs that the network needs.
func (h *Hosts) create(names []string, programs ...string) error {
	if len(names) == 0 || len(names) > 200 {
		return fmt.Errorf("netns: %d hosts: must be 1 to 200", len(names))
	}
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%w: %w", ErrUnavailable, err)
		}
	}
	h.names, h.spaces = names, make(map[string]*space)
	for _, name := range names {
		s, err := newSpace()
		if err != nil {
			return errors.Join(fmt.Errorf("%w: %w", ErrUnavailable, err), h.remove())
		}
		h.spaces[name] = s
	}
	return nil
}

// remove releases the namespaces.
func (h *Hosts) remove() error {
	var errs []error
	for _, s := range h.spaces {
		errs = append(errs, s.close())
	}
	return errors.Join(errs...)
}

// Addr is the address of a host.
func (h *Hosts) Addr(host string) string {
	i := slices.Index(h.names, host)
	if i < 0 {
		panic("netns: no host " + host)
	}
	return fmt.Sprint(subnet, i+1)
}

// Command wraps argv in nsenter, so that it runs on a host. The command keeps the process ID of
// the wrapper.
func (h *Hosts) Command(host string, argv []string) []string {
	return append([]string{"nsenter", "--net=" + h.spaces[host].path(), "--"}, argv...)
}

// Dial connects from a host, as net.Dialer.DialContext does. addr must be a numeric address.
func (h *Hosts) Dial(ctx context.Context, host, network, addr string) (conn net.Conn, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second) // the dial blocks an OS thread
	defer cancel()
	enter := h.spaces[host].do(func() {
		conn, err = (&net.Dialer{FallbackDelay: -1}).DialContext(ctx, network, addr)
	})
	return conn, errors.Join(enter, err)
}

// Listen listens for TCP connections on a free port of a host.
func (h *Hosts) Listen(host string) (ln net.Listener, err error) {
	enter := h.spaces[host].do(func() { ln, err = net.Listen("tcp4", h.Addr(host)+":0") })
	return ln, errors.Join(enter, err)
}

// Dialer is Dial from one host.
func (h *Hosts) Dialer(host string) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		return h.Dial(ctx, host, network, addr)
	}
}
