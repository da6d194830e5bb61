//go:build linux

package wan

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"granary/netsim"
)

// Client controls a network that another process serves.
type Client struct{ name string }

// ErrNotRunning means that no network with the requested name is running.
var ErrNotRunning = errors.New("no such network is up")

// Connect returns a client for the named network. Errors: ErrNotRunning.
func Connect(name string) (*Client, error) {
	c := &Client{name: name}
	_, err := c.Nodes()
	return c, err
}

// sendRequest sends one request and returns the response. ns is the namespace file passed with it, or nil.
func (c *Client) sendRequest(q controlRequest) (a controlResponse, ns *os.File, err error) {
	conn, err := net.DialUnix("unix", nil, socketAddr(c.name))
	if errors.Is(err, unix.ECONNREFUSED) {
		return a, nil, fmt.Errorf("%s: %w: start it with wan up", c.name, ErrNotRunning)
	}
	if err != nil {
		return a, nil, err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(responseTimeout))
	text, err := json.Marshal(q)
	if err != nil {
		return a, nil, err
	}
	if _, err := conn.Write(text); err != nil {
		return a, nil, err
	}
	buf, rights := make([]byte, messageMax), make([]byte, unix.CmsgSpace(4))
	n, rightsLen, _, _, err := conn.ReadMsgUnix(buf, rights)
	if err != nil {
		return a, nil, fmt.Errorf("network %s did not answer: %w", c.name, err)
	}
	if rightsLen > 0 {
		if ns, err = receivedFile(rights[:rightsLen]); err != nil {
			return a, nil, err
		}
	}
	if err := json.Unmarshal(buf[:n], &a); err != nil {
		return a, ns, err
	}
	if a.Error != "" {
		return a, ns, errors.New(a.Error)
	}
	return a, ns, nil
}

// receivedFile returns the file passed in an SCM_RIGHTS control message.
func receivedFile(rights []byte) (*os.File, error) {
	messages, err := unix.ParseSocketControlMessage(rights)
	if err != nil || len(messages) == 0 {
		return nil, errors.Join(errors.New("the response carries no file descriptor"), err)
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil || len(fds) == 0 {
		return nil, errors.Join(errors.New("the response carries no file descriptor"), err)
	}
	unix.CloseOnExec(fds[0])
	return os.NewFile(uintptr(fds[0]), "namespace"), nil
}

// Nodes returns all nodes of the network.
func (c *Client) Nodes() ([]NodeInfo, error) {
	a, _, err := c.sendRequest(controlRequest{Op: "places"})
	return a.Places, err
}

// Cut drops all packets between a and b; see Network.Cut.
func (c *Client) Cut(a, b string) error {
	_, _, err := c.sendRequest(controlRequest{Op: "cut", A: a, B: b})
	return err
}

// Heal undoes Cut; see Network.Heal.
func (c *Client) Heal(a, b string) error {
	_, _, err := c.sendRequest(controlRequest{Op: "heal", A: a, B: b})
	return err
}

// SetPath changes the delay, jitter, loss or bandwidth of the directed path between two zones or two nodes.
// Values have the syntax of a topology file. Other settings are unchanged.
func (c *Client) SetPath(from, to string, settings map[string]string) error {
	_, _, err := c.sendRequest(controlRequest{Op: "set", A: from, B: to, Settings: settings})
	return err
}

// SetZoneRates changes the rates of a zone's uplink and downlink; see Network.SetZoneRates.
func (c *Client) SetZoneRates(zone string, up, down netsim.BitRate) error {
	_, _, err := c.sendRequest(controlRequest{Op: "rates", A: zone, Up: up, Down: down})
	return err
}

// HoldRates suspends the schedules of rates; see Network.HoldRates.
func (c *Client) HoldRates() error {
	_, _, err := c.sendRequest(controlRequest{Op: "hold-rates"})
	return err
}

// Synchronize restarts all conditions that vary over time; see Network.Synchronize.
func (c *Client) Synchronize(seed uint64, position time.Duration) error {
	_, _, err := c.sendRequest(controlRequest{Op: "synchronize", Seed: seed, Position: position})
	return err
}

// SetNATTimeout sets the idle timeout of a zone's NAT; see Network.SetNATTimeout.
func (c *Client) SetNATTimeout(zone string, timeout time.Duration) error {
	_, _, err := c.sendRequest(controlRequest{Op: "nat-timeout", A: zone, Timeout: timeout})
	return err
}

// ChangePublicAddress gives a zone's NAT a new public address; see Network.ChangePublicAddress.
func (c *Client) ChangePublicAddress(zone string) error {
	_, _, err := c.sendRequest(controlRequest{Op: "renumber", A: zone})
	return err
}

// Stats returns the router's counts of delivered and dropped packets and its timing errors, and resets them
// if reset is set.
func (c *Client) Stats(reset bool) (Stats, error) {
	a, _, err := c.sendRequest(controlRequest{Op: "stats", Reset: reset})
	if err != nil {
		return Stats{}, err
	}
	return *a.Stats, nil
}

// Shutdown shuts the network down and waits until it has stopped. Processes in its namespaces keep running
// without connectivity.
func (c *Client) Shutdown() error {
	if _, _, err := c.sendRequest(controlRequest{Op: "down"}); err != nil {
		return err
	}
	for {
		_, err := c.Nodes()
		if errors.Is(err, ErrNotRunning) {
			return nil
		}
		time.Sleep(time.Millisecond)
	}
}

// RunInNamespace runs f on a thread in the namespace of a node; see Network.RunInNamespace.
func (c *Client) RunInNamespace(node string, f func() error) error {
	_, ns, err := c.sendRequest(controlRequest{Op: "space", A: node})
	if err != nil {
		return err
	}
	defer ns.Close()
	return runInNamespace(ns, f)
}

// Exec replaces this process with a program that runs in a node's namespace. The environment contains each
// node's address as WAN_<name>, and the address of the program's own node as WAN_SELF. Exec returns only on
// error.
func (c *Client) Exec(node string, argv []string) error {
	a, ns, err := c.sendRequest(controlRequest{Op: "space", A: node})
	if err != nil {
		return err
	}
	defer ns.Close()
	program, err := exec.LookPath(argv[0])
	if err != nil {
		return err
	}
	env := os.Environ()
	for _, p := range a.Places {
		env = append(env, "WAN_"+p.Name+"="+p.Addr.String())
		if p.Name == node {
			env = append(env, "WAN_SELF="+p.Addr.String())
		}
	}
	runtime.LockOSThread() // the program inherits the namespace of the calling thread
	defer runtime.UnlockOSThread()
	if err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err != nil {
		return wrapPrivilegeError(os.NewSyscallError("setns", err))
	}
	return fmt.Errorf("run %s: %w", program, unix.Exec(program, argv, env))
}

// OnlyRunningNetwork returns the name of the only running network. It fails if several are running, and with
// ErrNotRunning
// if none is.
func OnlyRunningNetwork() (string, error) {
	// Abstract sockets are listed only in this file. Listening sockets have the flag 10000.
	table, err := os.ReadFile("/proc/net/unix")
	if err != nil {
		return "", err
	}
	var names []string
	for line := range strings.Lines(string(table)) {
		fields := strings.Fields(line)
		if len(fields) < 8 || fields[3] != "00010000" {
			continue
		}
		if name, ours := strings.CutPrefix(fields[7], socketAddr("").Name); ours {
			names = append(names, name)
		}
	}
	switch len(names) {
	case 0:
		return "", fmt.Errorf("%w: start one with wan up", ErrNotRunning)
	case 1:
		return names[0], nil
	}
	return "", fmt.Errorf("several networks are up: use -name to choose one of %s", strings.Join(names, " "))
}
