//go:build linux

package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"time"

	"granary/bench/report"
	"granary/netsim/wan"
)

// Emulator is an emulated network whose router runs in a process of its own. Measurements of latency need
// that: the router of a WANCluster is delayed by whatever else its process does.
type Emulator struct {
	*wan.Client
	// Places lists the nodes, in topology order. A caller may truncate it to keep the last nodes out of a cluster.
	Places []wan.NodeInfo
	// Gateways may be set to the names of the nodes that are to store no data. MinIO has no such nodes, and ignores it.
	Gateways []string

	binary, name string
}

// StartEmulator runs "wan up" with the given flags as a child process that ends with this one, and waits
// until the network is up. topology is a preset or a file. It requires root.
func StartEmulator(wanBinary, topology string, flags ...string) (*Emulator, error) {
	e := &Emulator{binary: wanBinary, name: fmt.Sprint("emulator-", os.Getpid(), "-", networkCount.Add(1))}
	router := exec.Command(wanBinary, append([]string{"up", topology, "-wait", "-name", e.name}, flags...)...)
	router.SysProcAttr, router.Stderr = DieWithParent(), os.Stderr
	if err := router.Start(); err != nil {
		return nil, err
	}
	ended := make(chan error, 1)
	go func() { ended <- router.Wait() }()
	for {
		select {
		case err := <-ended:
			return nil, fmt.Errorf("wan up ended early: %w", err)
		case <-time.After(pollInterval):
		}
		var err error
		if e.Client, err = wan.Connect(e.name); errors.Is(err, wan.ErrNotRunning) {
			continue
		}
		if err == nil {
			e.Places, err = e.Nodes()
		}
		if err != nil {
			return nil, errors.Join(err, router.Process.Kill())
		}
		return e, nil
	}
}

// Specs returns a spec for each node of the network. Every node serves S3 on 127.0.0.1:3900 in its namespace.
func (e *Emulator) Specs() []NodeSpec {
	specs := wanSpecs(e.binary, e.name, e.Places)
	for i := range specs {
		specs[i].Gateway = slices.Contains(e.Gateways, specs[i].Name)
	}
	return specs
}

// SelectCongestionControl selects the TCP congestion control of the nodes in Places, such as "cubic". A host need not
// allow that algorithm as the default of a namespace, but a route can always name it. It needs the program ip.
func (e *Emulator) SelectCongestionControl(name string) error {
	const script = `routes=$(ip route) && echo "$routes" |
		while read -r route; do ip route change $route congctl "$0" || exit; done`
	for _, spec := range e.Specs() {
		command := append(spec.Prefix, "sh", "-c", script, name)
		if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("select %s on %s with the program ip, from iproute2: %w: %s", name, spec.Name, err, out)
		}
	}
	return nil
}

// Dial opens a TCP connection from inside a node's network namespace.
func (e *Emulator) Dial(node int, address string) (conn net.Conn, err error) {
	err = e.RunInNamespace(e.Places[node].Name, func() (err error) {
		conn, err = net.Dial("tcp", address)
		return err
	})
	return conn, err
}

// StartGranary starts a granary node for each node of the network; see StartFromSpecs.
func (e *Emulator) StartGranary(ctx context.Context, o Options) (*Cluster, error) {
	c, err := StartFromSpecs(ctx, o, e.Specs())
	if err == nil {
		c.dial = e.Dial
	}
	return c, err
}

// StartGarage starts a Garage node for each node of the network; see the function StartGarage.
func (e *Emulator) StartGarage(ctx context.Context, o Options) (*Cluster, error) {
	g, err := startGarageFromSpecs(ctx, o, e.Specs(), e.Dial)
	if err != nil {
		return nil, err
	}
	return &g.Cluster, nil
}

// StartMinIO starts a MinIO server for each node of the network; see StartMinIOCluster.
func (e *Emulator) StartMinIO(ctx context.Context, o Options) (*Cluster, error) {
	c := &Cluster{dial: e.Dial}
	var addresses []string
	for i, spec := range e.Specs() {
		c.Nodes = append(c.Nodes, o.PrepareNode(spec))
		addresses = append(addresses, net.JoinHostPort(e.Places[i].Addr.String(), wanS3Port))
	}
	// The wildcard address covers only the interfaces of the node's namespace.
	return c.startMinIONodes(ctx, o, addresses, func(*Node) string { return ":" + wanS3Port })
}

const wanS3Port = "3900"

// wanSpecs returns the specs of the nodes of the named network.
func wanSpecs(wanBinary, network string, nodes []wan.NodeInfo) (specs []NodeSpec) {
	for _, p := range nodes {
		specs = append(specs, NodeSpec{
			Name:   p.Name,
			Zone:   p.Zone,
			S3:     "127.0.0.1:" + wanS3Port,
			Peers:  net.JoinHostPort(p.Addr.String(), "3901"),
			Prefix: []string{wanBinary, "exec", "-name", network, p.Name, "--"},
		})
	}
	return specs
}

// StartSystem starts a system on the network's nodes, and waits until it is ready.
func (e *Emulator) StartSystem(ctx context.Context, system report.System, o Options) (*Cluster, error) {
	switch system {
	case report.Garage:
		return e.StartGarage(ctx, o)
	case report.MinIO:
		return e.StartMinIO(ctx, o)
	}
	c, err := e.StartGranary(ctx, o)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(c.WaitConnected(ctx), c.WaitLayoutStable(ctx)); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}
