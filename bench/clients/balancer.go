//go:build linux

package clients

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
)

// balancer is a TCP proxy in front of the sites. It gives each new connection to the next node, and it
// injects a fault in the middle of the traffic.
type balancer struct {
	sites

	mu     sync.Mutex
	plan   plan
	next   int   // the node of the next connection
	writes int   // in both directions, since the plan was set
	err    error // of the fault
}

// plan says which fault happens during a step.
type plan struct {
	node  int
	fault fault
	after int  // writes before the fault
	stay  bool // clients use this node until the fault; otherwise they avoid it all along
}

// listen forwards a new port on loopback to an address within the nodes, until ctx ends.
func (b *balancer) listen(ctx context.Context, address string) (string, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	context.AfterFunc(ctx, func() { l.Close() })
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go b.forward(ctx, client, address)
		}
	}()
	return l.Addr().String(), nil
}

// forward copies in both directions until one side closes.
func (b *balancer) forward(ctx context.Context, client net.Conn, address string) {
	defer client.Close()
	server, err := b.Dial(b.choose(), address)
	if err != nil {
		fmt.Fprintf(client, "* BYE balancer: %v\r\n", err)
		return
	}
	defer server.Close()
	go func() {
		io.Copy(counted{server, b, ctx}, client)
		server.(*net.TCPConn).CloseWrite()
	}()
	io.Copy(counted{client, b, ctx}, server) // the client reports what goes wrong
}

// counted lets the balancer count the writes to a connection.
type counted struct {
	to  io.Writer
	by  *balancer
	ctx context.Context
}

// Write implements io.Writer.
func (c counted) Write(p []byte) (int, error) {
	c.by.count(c.ctx)
	return c.to.Write(p)
}

// choose returns the node for a new connection.
func (b *balancer) choose() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.plan.stay && b.writes < b.plan.after {
		return b.plan.node
	}
	for {
		node := b.next % len(b.Nodes)
		b.next++
		if node != b.plan.node || b.plan.fault == noFault {
			return node
		}
	}
}

// count counts a write, and injects the fault when it is due.
func (b *balancer) count(ctx context.Context) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.writes++; b.writes == b.plan.after && b.plan.fault != noFault {
		b.err = b.inject(ctx, b.plan.node, b.plan.fault)
	}
}

// during calls use under a plan, and then heals the cluster. The first connection goes to the node before
// the victim: it was the victim of the last step, and has missed its writes.
func (b *balancer) during(ctx context.Context, p plan, use func() error) error {
	b.mu.Lock()
	b.plan, b.next, b.writes, b.err = p, p.node+len(b.Nodes)-1, 0, nil
	b.mu.Unlock()
	err := use()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.plan = plan{}
	if err == nil && b.writes < p.after {
		err = fmt.Errorf("the fault was due after %d writes, but there were %d", p.after, b.writes)
	}
	return errors.Join(err, b.err, b.heal(ctx))
}
