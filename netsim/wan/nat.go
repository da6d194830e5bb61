//go:build linux

package wan

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"granary/netsim"
)

// ErrNoNftables means that a topology has a zone behind NAT, but the nft program is not installed.
var ErrNoNftables = errors.New("a zone behind NAT needs the nft program: apt-get install nftables")

// insideDeviceName is the name of a gateway's device that faces its zone.
const insideDeviceName = "lan0"

// natRules make a gateway behave like carrier-grade NAT: it has no open port, answers no unsolicited packet,
// and picks a random public port for each mapping, so that a connection does not survive its mapping.
const natRules = `table ip gateway {
	chain input { type filter hook input priority filter; policy drop; }
	chain forward {
		type filter hook forward priority filter; policy drop;
		ct state established,related accept
		iifname "` + insideDeviceName + `" ct state new accept
	}
	chain postrouting {
		type nat hook postrouting priority srcnat;
		oifname "` + deviceName + `" masquerade fully-random
	}
}
`

// gateway is the NAT in front of a zone: a namespace in which the kernel forwards and masquerades packets
// between two TUN devices. See DESIGN.md, "NAT".
type gateway struct {
	zone   string
	ns     *namespace // its device faces the other zones
	inside int        // file descriptor of the device that faces the zone
	public netip.Addr // guarded by router.mu
}

// privateAddr returns an address in the subnet of the zone at the given index in the topology.
func privateAddr(zone, host int) netip.Addr {
	b := baseAddr.As4()
	b[2], b[3] = byte(2+zone), byte(host)
	return netip.AddrFrom4(b)
}

// newPublicAddr returns an address that no gateway has. Addresses repeat only after 254 calls.
func (n *Network) newPublicAddr() netip.Addr {
	for {
		b := baseAddr.As4()
		b[2], b[3] = 1, byte(1+n.publicAddrs%254)
		n.publicAddrs++
		addr := netip.AddrFrom4(b)
		if !slices.ContainsFunc(n.gateways, func(g *gateway) bool { return g.public == addr }) {
			return addr
		}
	}
}

// addGateway creates the gateway of the zone at the given index in the topology.
func (n *Network) addGateway(index int, zone string) (err error) {
	nft, err := exec.LookPath("nft")
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNoNftables, err)
	}
	g := &gateway{zone: zone, inside: -1, public: n.newPublicAddr()}
	if g.ns, err = newNamespace(g.public, n.offload); err != nil {
		return wrapPrivilegeError(err)
	}
	n.gateways = append(n.gateways, g)
	err = runInNamespace(g.ns.file, func() error {
		inside, err := newDevice(insideDeviceName, netip.PrefixFrom(privateAddr(index, 254), 24), n.offload)
		if err != nil {
			return err
		}
		g.inside = inside
		cmd := exec.Command(nft, "-f", "-")
		cmd.Stdin = strings.NewReader(natRules)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("nft: %w: %s", err, out)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return g.ns.setSysctls(map[string]string{"net.ipv4.ip_forward": "1"})
}

func (g *gateway) close() error {
	if g.inside < 0 {
		return g.ns.close()
	}
	return errors.Join(unix.Close(g.inside), g.ns.close())
}

func (n *Network) findGateway(zone string) (*gateway, error) {
	for _, g := range n.gateways {
		if g.zone == zone {
			return g, nil
		}
	}
	return nil, fmt.Errorf("%q is not a zone behind NAT: %w", zone, netsim.ErrUnknownName)
}

// SetNATTimeout sets the idle time after which the NAT of a zone forgets a TCP connection, in whole seconds.
// An existing mapping gets the new timeout with its next packet. The initial value is Linux's, five days.
//
// Errors: netsim.ErrUnknownName if the zone is not behind NAT, or an invalid timeout.
func (n *Network) SetNATTimeout(zone string, timeout time.Duration) error {
	g, err := n.findGateway(zone)
	if err != nil {
		return err
	}
	if timeout < time.Second || timeout%time.Second != 0 {
		return fmt.Errorf("NAT timeout %v: want a positive number of whole seconds", timeout)
	}
	seconds := fmt.Sprint(int64(timeout / time.Second))
	return g.ns.setSysctls(map[string]string{
		"net.netfilter.nf_conntrack_tcp_timeout_established":    seconds,
		"net.netfilter.nf_conntrack_tcp_timeout_unacknowledged": seconds,
		"net.netfilter.nf_conntrack_tcp_timeout_max_retrans":    seconds,
	})
}

// ChangePublicAddress gives the NAT of a zone a new public address, which breaks all of its connections.
// Errors: netsim.ErrUnknownName if the zone is not behind NAT.
func (n *Network) ChangePublicAddress(zone string) error {
	g, err := n.findGateway(zone)
	if err != nil {
		return err
	}
	n.router.mu.Lock()
	defer n.router.mu.Unlock()
	g.public = n.newPublicAddr()
	// The kernel deletes the masqueraded mappings of an address when the address is removed.
	return runInNamespace(g.ns.file, func() error {
		sock, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return os.NewSyscallError("socket", err)
		}
		defer unix.Close(sock)
		_, err = configureDevice(sock, deviceName, netip.PrefixFrom(g.public, prefixBits))
		return err
	})
}
