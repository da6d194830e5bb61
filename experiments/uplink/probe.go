//go:build linux

package main

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"granary/bench/report"
)

// probe repeats a small operation in the background, and records its latency. It starts operations at a fixed
// interval whether or not earlier ones have ended, so that slow periods get their share of the samples.
type probe struct {
	stop    chan struct{}
	running sync.WaitGroup

	mu     sync.Mutex
	millis []float64
	err    error
}

func startProbe(interval time.Duration, operation func(number uint64) error) *probe {
	p := &probe{stop: make(chan struct{})}
	p.running.Go(func() {
		tick := time.NewTicker(interval)
		defer tick.Stop()
		for number := uint64(0); ; number++ {
			p.running.Go(func() {
				began := time.Now()
				err := operation(number)
				took := time.Since(began)
				p.mu.Lock()
				defer p.mu.Unlock()
				p.millis, p.err = append(p.millis, report.Millis(took)), errors.Join(p.err, err)
			})
			select {
			case <-tick.C:
			case <-p.stop:
				return
			}
		}
	})
	return p
}

// finish waits for the operations in progress, and returns the median latency in milliseconds.
func (p *probe) finish() (float64, error) {
	close(p.stop)
	p.running.Wait()
	return report.Median(p.millis), p.err
}

const (
	pingInterval = 100 * time.Millisecond
	// pingTimeout is the latency that is recorded for a lost ping.
	pingTimeout = time.Second
)

// startPing pings a host outside the homes from a node, so that only that node's uplink delays the ping. A ping
// is a UDP packet, which the emulated network treats like ICMP. The host answers until ctx is done.
func (t *testbed) startPing(ctx context.Context, from int) (*probe, error) {
	target := t.internet
	var echo *net.UDPConn
	err := t.network.RunInNamespace(target.Name, func() (err error) {
		echo, err = net.ListenUDP("udp4", net.UDPAddrFromAddrPort(netip.AddrPortFrom(target.Addr, 0)))
		return err
	})
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { echo.Close() })
	go func() {
		for packet := make([]byte, 64); ; {
			n, sender, err := echo.ReadFromUDPAddrPort(packet)
			if err != nil {
				return
			}
			echo.WriteToUDPAddrPort(packet[:n], sender)
		}
	}()
	return startProbe(pingInterval, func(number uint64) error {
		var c net.Conn
		err := t.network.RunInNamespace(t.Nodes[from].Name, func() (err error) {
			c, err = net.Dial("udp4", echo.LocalAddr().String())
			return err
		})
		if err != nil {
			return err
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(pingTimeout))
		packet := binary.BigEndian.AppendUint64(nil, number)
		if _, err = c.Write(packet); err == nil {
			_, err = c.Read(packet)
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return nil
		}
		return err
	}), nil
}
