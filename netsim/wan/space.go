//go:build linux

package wan

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

// deviceName is the name of the TUN device in each namespace.
const deviceName = "wan0"

// Parameters of the TUN devices.
const (
	queueLen     = 10_000 // packets queued for the router
	trainMax     = 10     // segments per offloaded packet
	prefixBits   = 16     // prefix length of the subnet that contains all nodes
	headerBytes  = 10     // size of virtio_net_hdr
	offloadFlags = unix.TUN_F_CSUM | unix.TUN_F_TSO4
)

// namespace is a network namespace and its TUN device.
type namespace struct {
	file *os.File // the namespace
	tun  int      // file descriptor of the device
}

func (n *namespace) close() error {
	return errors.Join(unix.Close(n.tun), n.file.Close())
}

// runInNamespace runs f on a thread in the namespace ns, or in a new namespace if ns is nil.
//
// The thread then returns to its original namespace. If that fails, the thread is terminated, so that no
// other goroutine runs in the wrong namespace.
func runInNamespace(ns *os.File, f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // unless unlocked below, the thread exits with this goroutine
		original, err := os.Open("/proc/thread-self/ns/net")
		if err != nil {
			done <- err
			return
		}
		defer original.Close()
		if ns == nil {
			err = os.NewSyscallError("unshare", unix.Unshare(unix.CLONE_NEWNET))
		} else {
			err = os.NewSyscallError("setns", unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET))
		}
		if err == nil {
			err = f()
		}
		if unix.Setns(int(original.Fd()), unix.CLONE_NEWNET) == nil {
			runtime.UnlockOSThread()
		}
		done <- err
	}()
	return <-done
}

// setSysctls applies kernel settings inside the namespace.
func (n *namespace) setSysctls(sysctl map[string]string) error {
	return runInNamespace(n.file, func() error {
		for name, value := range sysctl {
			path := "/proc/sys/" + strings.ReplaceAll(name, ".", "/")
			if err := os.WriteFile(path, []byte(value), 0); err != nil {
				return fmt.Errorf("sysctl %s = %s: %w", name, value, err)
			}
		}
		return nil
	})
}

// setCongestionControl selects the TCP congestion control of the namespace, whose device has the given address.
func (n *namespace) setCongestionControl(algorithm string, addr netip.Addr) error {
	err := n.setSysctls(map[string]string{"net.ipv4.tcp_congestion_control": algorithm})
	if errors.Is(err, unix.ENOENT) {
		return errors.New("the kernel does not have it; see sysctl net.ipv4.tcp_available_congestion_control")
	}
	if !errors.Is(err, unix.EPERM) {
		return err
	}

	// Even for root, the default of a namespace must be among the algorithms that the host allows to unprivileged
	// programs. A route may name any algorithm.
	return runInNamespace(n.file, func() error {
		device, err := net.InterfaceByName(deviceName)
		if err != nil {
			return err
		}
		return setRouteCongestionControl(uint32(device.Index), addr, algorithm)
	})
}

// newNamespace creates a namespace with a loopback interface and a TUN device that has the given address.
func newNamespace(addr netip.Addr, trains bool) (*namespace, error) {
	s := &namespace{tun: -1}
	err := runInNamespace(nil, func() (err error) {
		if s.file, err = os.Open("/proc/thread-self/ns/net"); err != nil {
			return err
		}
		// IPv6 is disabled, so that no program tries it.
		os.WriteFile("/proc/sys/net/ipv6/conf/all/disable_ipv6", []byte("1"), 0)
		s.tun, err = newDevice(deviceName, netip.PrefixFrom(addr, prefixBits), trains)
		return err
	})
	if err != nil && s.file != nil {
		s.file.Close()
	}
	return s, err
}

// newDevice creates a TUN device in the calling thread's namespace, and brings it and the loopback
// interface up.
func newDevice(name string, addr netip.Prefix, trains bool) (tun int, err error) {
	tun, err = unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("open /dev/net/tun: %w (load the module: modprobe tun)", err)
	}
	defer func() {
		if err != nil {
			unix.Close(tun)
		}
	}()
	req, err := unix.NewIfreq(name)
	if err != nil {
		return -1, err
	}
	req.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
	if err := unix.IoctlIfreq(tun, unix.TUNSETIFF, req); err != nil {
		return -1, os.NewSyscallError("TUNSETIFF", err)
	}
	if trains {
		if err := unix.IoctlSetInt(tun, unix.TUNSETOFFLOAD, offloadFlags); err != nil {
			return -1, os.NewSyscallError("TUNSETOFFLOAD", err)
		}
	}
	sock, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, os.NewSyscallError("socket", err)
	}
	defer unix.Close(sock)
	index, err := configureDevice(sock, name, addr)
	if err == nil {
		err = setMaxSegments(index)
	}
	return tun, err
}

// configureDevice sets the device's address and queue length, brings it and the loopback interface up, and
// returns its interface index.
func configureDevice(sock int, device string, addr netip.Prefix) (index uint32, err error) {
	ioctl := func(what string, request uint, name string, fill func(*unix.Ifreq) error) *unix.Ifreq {
		req, reqErr := unix.NewIfreq(name)
		if reqErr == nil {
			reqErr = fill(req)
		}
		if reqErr == nil {
			reqErr = os.NewSyscallError(what+" of "+name, unix.IoctlIfreq(sock, request, req))
		}
		err = errors.Join(err, reqErr)
		return req
	}
	ip := addr.Addr().As4()
	up := func(r *unix.Ifreq) error { r.SetUint16(unix.IFF_UP | unix.IFF_RUNNING); return nil }
	ioctl("SIOCSIFADDR", unix.SIOCSIFADDR, device,
		func(r *unix.Ifreq) error { return r.SetInet4Addr(ip[:]) })
	ioctl("SIOCSIFNETMASK", unix.SIOCSIFNETMASK, device, func(r *unix.Ifreq) error {
		var m [4]byte
		binary.BigEndian.PutUint32(m[:], ^uint32(0)<<(32-addr.Bits()))
		return r.SetInet4Addr(m[:])
	})
	ioctl("SIOCSIFTXQLEN", unix.SIOCSIFTXQLEN, device,
		func(r *unix.Ifreq) error { r.SetUint32(queueLen); return nil })
	ioctl("SIOCSIFFLAGS", unix.SIOCSIFFLAGS, device, up)
	ioctl("SIOCSIFFLAGS", unix.SIOCSIFFLAGS, "lo", up)
	got := ioctl("SIOCGIFINDEX", unix.SIOCGIFINDEX, device, func(*unix.Ifreq) error { return nil })
	return got.Uint32(), err
}
