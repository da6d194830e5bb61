//go:build linux

package wan

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// This file has the settings for which there is no ioctl. They apply to the calling thread's namespace. Source:
// rtnetlink(7).

// setMaxSegments limits the number of segments per offloaded packet of the device with the given index.
func setMaxSegments(index uint32) error {
	body := []byte{unix.AF_UNSPEC, 0, 0, 0}
	body = binary.NativeEndian.AppendUint32(body, index)
	body = binary.NativeEndian.AppendUint32(body, 0) // flags
	body = binary.NativeEndian.AppendUint32(body, 0) // change mask
	body = appendAttribute(body, unix.IFLA_GSO_MAX_SEGS, binary.NativeEndian.AppendUint32(nil, trainMax))
	if err := sendNetlinkRequest(unix.RTM_NEWLINK, 0, body); err != nil {
		return fmt.Errorf("set the segment offload limit of %s: %w", deviceName, err)
	}
	return nil
}

// setRouteCongestionControl replaces the route to the other nodes with one that names a TCP congestion control, as
// "ip route change … congctl" does. index and addr are those of the node's device.
func setRouteCongestionControl(index uint32, addr netip.Addr, algorithm string) error {
	body := []byte{
		unix.AF_INET, prefixBits, 0, 0, // family, lengths of the destination and source prefixes, type of service
		unix.RT_TABLE_MAIN, unix.RTPROT_KERNEL, unix.RT_SCOPE_LINK, unix.RTN_UNICAST,
		0, 0, 0, 0, // flags
	}
	body = appendAttribute(body, unix.RTA_DST, baseAddr.AsSlice())
	body = appendAttribute(body, unix.RTA_PREFSRC, addr.AsSlice())
	body = appendAttribute(body, unix.RTA_OIF, binary.NativeEndian.AppendUint32(nil, index))
	body = appendAttribute(body, unix.RTA_METRICS, appendAttribute(nil, unix.RTAX_CC_ALGO, []byte(algorithm+"\x00")))
	if err := sendNetlinkRequest(unix.RTM_NEWROUTE, unix.NLM_F_REPLACE, body); err != nil {
		return fmt.Errorf("replace the route of %s: %w", deviceName, err)
	}
	return nil
}

// appendAttribute appends a netlink attribute and its padding.
func appendAttribute(b []byte, kind uint16, value []byte) []byte {
	b = binary.NativeEndian.AppendUint16(b, uint16(unix.SizeofRtAttr+len(value)))
	b = binary.NativeEndian.AppendUint16(b, kind)
	b = append(b, value...)
	for len(b)%unix.RTA_ALIGNTO != 0 {
		b = append(b, 0)
	}
	return b
}

// sendNetlinkRequest sends one routing request to the kernel, and waits for its acknowledgement.
func sendNetlinkRequest(kind, flags uint16, body []byte) error {
	sock, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_ROUTE)
	if err != nil {
		return os.NewSyscallError("socket", err)
	}
	defer unix.Close(sock)

	order := binary.NativeEndian
	msg := order.AppendUint32(nil, uint32(unix.SizeofNlMsghdr+len(body)))
	msg = order.AppendUint16(msg, kind)
	msg = order.AppendUint16(msg, unix.NLM_F_REQUEST|unix.NLM_F_ACK|flags)
	msg = order.AppendUint32(msg, 1) // sequence
	msg = order.AppendUint32(msg, 0) // port
	msg = append(msg, body...)
	if err := unix.Sendto(sock, msg, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return os.NewSyscallError("netlink send", err)
	}

	reply := make([]byte, 4096)
	n, _, err := unix.Recvfrom(sock, reply, 0)
	if err != nil {
		return os.NewSyscallError("netlink receive", err)
	}
	if n < unix.SizeofNlMsghdr+4 || order.Uint16(reply[4:]) != unix.NLMSG_ERROR {
		return fmt.Errorf("netlink answered %d bytes of type %d", n, order.Uint16(reply[4:]))
	}
	if code := int32(order.Uint32(reply[unix.SizeofNlMsghdr:])); code != 0 {
		return syscall.Errno(-code)
	}
	return nil
}
