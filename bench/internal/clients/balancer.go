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

// faultProxy is a TCP proxy in front of the cluster. It assigns new connections to the nodes round-robin, and
// kills or partitions one node after a planned number of proxied writes.
type faultProxy struct {
	wanCluster

	mu     sync.Mutex
	plan   faultPlan
	next   int   // round-robin position for the next connection
	writes int   // writes in both directions since the plan was set
	err    error // error from injecting the fault
}

// faultPlan describes the fault to inject during one step.
type faultPlan struct {
	node        int
	fault       fault
	afterWrites int  // number of proxied writes before the fault
	pinClients  bool // route all clients to the node until the fault; otherwise they avoid it throughout
}

// listen opens a loopback port and forwards its connections to address inside the nodes' network namespaces,
// until ctx ends.
func (fp *faultProxy) listen(ctx context.Context, address string) (string, error) {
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
			go fp.forward(ctx, client, address)
		}
	}()
	return l.Addr().String(), nil
}

// forward connects a client to one of the nodes and copies data in both directions until one side closes.
func (fp *faultProxy) forward(ctx context.Context, client net.Conn, address string) {
	defer client.Close()
	server, err := fp.Dial(fp.chooseNode(), address)
	if err != nil {
		fmt.Fprintf(client, "* BYE balancer: %v\r\n", err)
		return
	}
	defer server.Close()
	go func() {
		io.Copy(faultTriggerWriter{server, fp, ctx}, client)
		server.(*net.TCPConn).CloseWrite()
	}()
	io.Copy(faultTriggerWriter{client, fp, ctx}, server) // errors surface in the client program
}

// faultTriggerWriter counts each Write call on a proxied connection, so that the proxy injects its fault
// after the planned number of calls.
type faultTriggerWriter struct {
	dst   io.Writer
	proxy *faultProxy
	ctx   context.Context
}

// Write counts the call, which may inject the planned fault, and then forwards p.
func (w faultTriggerWriter) Write(p []byte) (int, error) {
	w.proxy.countWrite(w.ctx)
	return w.dst.Write(p)
}

// chooseNode returns the node for a new connection.
func (fp *faultProxy) chooseNode() int {
	fp.mu.Lock()
	defer fp.mu.Unlock()
	if fp.plan.pinClients && fp.writes < fp.plan.afterWrites {
		return fp.plan.node
	}
	for {
		node := fp.next % len(fp.Nodes)
		fp.next++
		if node != fp.plan.node || fp.plan.fault == noFault {
			return node
		}
	}
}

// countWrite counts one proxied write and injects the planned fault when it is due.
func (fp *faultProxy) countWrite(ctx context.Context) {
	fp.mu.Lock()
	defer fp.mu.Unlock()
	if fp.writes++; fp.writes == fp.plan.afterWrites && fp.plan.fault != noFault {
		fp.err = fp.injectFault(ctx, fp.plan.node, fp.plan.fault)
	}
}

// runWithFault calls use with fault plan p in effect, and then heals the cluster. The first connection is
// routed to the node that precedes the victim, which was the previous step's victim and has missed that
// step's writes.
func (fp *faultProxy) runWithFault(ctx context.Context, p faultPlan, use func() error) error {
	fp.mu.Lock()
	fp.next = p.node + len(fp.Nodes) - 1
	fp.plan = p
	fp.writes = 0
	fp.err = nil
	fp.mu.Unlock()
	err := use()
	fp.mu.Lock()
	defer fp.mu.Unlock()
	fp.plan = faultPlan{}
	if err == nil && fp.writes < p.afterWrites {
		err = fmt.Errorf("the fault was due after %d writes, but there were %d", p.afterWrites, fp.writes)
	}
	return errors.Join(err, fp.err, fp.healFaults(ctx))
}
