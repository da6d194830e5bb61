package study

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"
)

// pingPayloadSize is pingSize without the headers of IP and UDP. The emulated network treats UDP like ICMP.
const pingPayloadSize = pingSize - 28

// startEchoes opens a socket on each node that is pinged, which returns every datagram until it is closed.
func (p *processes) startEchoes() error {
	p.echoes = map[string]*net.UDPConn{}
	for _, node := range p.emulator.Places {
		if !slices.ContainsFunc(p.Clients, func(g clientGroup) bool { return g.Ping == node.Name }) {
			continue
		}
		var echo *net.UDPConn
		err := p.emulator.RunInNamespace(node.Name, func() (err error) {
			echo, err = net.ListenUDP("udp4", net.UDPAddrFromAddrPort(netip.AddrPortFrom(node.Addr, 0)))
			return err
		})
		if err != nil {
			return err
		}
		p.echoes[node.Name] = echo
		go func() {
			for packet := make([]byte, pingPayloadSize); ; {
				n, sender, err := echo.ReadFromUDPAddrPort(packet)
				if err != nil {
					return
				}
				echo.WriteToUDPAddrPort(packet[:n], sender) // a failure is a lost ping
			}
		}()
	}
	return nil
}

// ping uses a new socket each time, so that a late reply cannot be taken for that of another ping.
func (p *processes) ping(from, to string) error {
	var conn net.Conn
	err := p.emulator.RunInNamespace(from, func() (err error) {
		conn, err = net.Dial("udp4", p.echoes[to].LocalAddr().String())
		return err
	})
	if err != nil {
		return err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(pingTimeout))
	packet := make([]byte, pingPayloadSize)
	if _, err = conn.Write(packet); err == nil {
		_, err = conn.Read(packet)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return context.DeadlineExceeded
	}
	return err
}
