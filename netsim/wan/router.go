//go:build linux

package wan

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"granary/netsim"
)

// readsMax is the number of packets read from one device before moving on to the next.
const readsMax = 32

// crossTrafficInterval is the longest time that the router sleeps if a zone has cross traffic. The next packet has to
// wait while the model simulates the traffic of that time.
const crossTrafficInterval = 10 * time.Millisecond

// The router thread reserves 90 % of each millisecond of one CPU with SCHED_DEADLINE. If the kernel denies
// that, it falls back to a SCHED_FIFO priority above ordinary processes and below kernel threads. Priority
// alone is not enough on a busy machine; see DESIGN.md.
const (
	deadlinePeriod  = 1_000_000 // ns
	deadlineRuntime = 900_000   // ns
	fifoPriority    = 20
)

// device is a TUN device that the router reads.
type device struct {
	fd   int
	kind deviceKind
	node *node // only for a nodeDevice
}

type deviceKind uint8

const (
	nodeDevice     deviceKind = iota
	gatewayInside             // yields inbound packets, addressed to a node behind the gateway
	gatewayOutside            // yields outbound packets, which have passed the model already
)

// router forwards packets between the nodes' devices. It runs on one thread; mu guards the fields that other
// goroutines access.
type router struct {
	devices         []device
	byAddr          map[netip.Addr]*node
	gateways        []*gateway
	queueDelayMax   time.Duration
	draw            netsim.RandFunc
	hasCrossTraffic bool
	start           time.Time
	wakeFD          int // an eventfd that wakes the thread
	stopped         atomic.Bool

	heap          packetHeap
	pool          bufferPool
	bufferedBytes int // total size of the buffers in heap
	order         uint64
	packet        [largeBytes]byte
	polled        []unix.PollFd // the devices, then wakeFD

	mu    sync.Mutex
	model *netsim.Model
	stats Stats
}

func newRouter(m *netsim.Model, nodes []node, gateways []*gateway, queue time.Duration,
	draw netsim.RandFunc) (*router, error) {
	wakeFD, err := unix.Eventfd(0, unix.EFD_NONBLOCK|unix.EFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("eventfd", err)
	}
	r := &router{
		byAddr:        map[netip.Addr]*node{},
		gateways:      gateways,
		queueDelayMax: queue,
		draw:          draw,
		start:         time.Now(),
		wakeFD:        wakeFD,
		model:         m,
	}
	r.hasCrossTraffic = slices.ContainsFunc(m.Topology().Zones, func(z netsim.Zone) bool {
		return z.CrossTraffic != netsim.CrossTraffic{}
	})
	for i := range nodes {
		r.byAddr[nodes[i].addr] = &nodes[i]
		r.devices = append(r.devices, device{fd: nodes[i].ns.tun, node: &nodes[i]})
	}
	for _, g := range gateways {
		r.devices = append(r.devices, device{fd: g.inside, kind: gatewayInside},
			device{fd: g.ns.tun, kind: gatewayOutside})
	}
	for _, d := range r.devices {
		r.polled = append(r.polled, unix.PollFd{Fd: int32(d.fd), Events: unix.POLLIN})
	}
	r.polled = append(r.polled, unix.PollFd{Fd: int32(wakeFD), Events: unix.POLLIN})
	return r, nil
}

// stop makes run return.
func (r *router) stop() {
	r.stopped.Store(true)
	unix.Write(r.wakeFD, []byte{1, 0, 0, 0, 0, 0, 0, 0})
}

func (r *router) now() time.Duration { return time.Since(r.start) }

// run forwards packets on a locked real-time thread until stop is called: it delivers the packets that are
// due, waits, and reads new ones from the devices. See DESIGN.md, "Shape".
func (r *router) run() error {
	runtime.LockOSThread() // never unlocked, so that no other goroutine inherits the thread's priority
	realTime := enableRealTime()
	unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0)
	r.mu.Lock()
	r.stats.RealTime = realTime
	r.mu.Unlock()
	for !r.stopped.Load() {
		if r.hasCrossTraffic {
			r.mu.Lock()
			r.model.AdvanceCrossTraffic(r.now())
			r.mu.Unlock()
		}
		r.deliverDue()
		if err := r.waitForWork(); err != nil {
			return err
		}
		for i, d := range r.devices {
			if r.polled[i].Revents == 0 {
				continue
			}
			if err := r.readDevice(d); err != nil {
				return fmt.Errorf("device %d: %w", i, err)
			}
		}
	}
	return nil
}

// enableRealTime gives the calling thread real-time scheduling, and reports whether it succeeded.
func enableRealTime() bool {
	err := unix.SchedSetAttr(0, &unix.SchedAttr{
		Size:     unix.SizeofSchedAttr,
		Policy:   unix.SCHED_DEADLINE,
		Flags:    unix.SCHED_FLAG_RESET_ON_FORK,
		Runtime:  deadlineRuntime,
		Deadline: deadlinePeriod,
		Period:   deadlinePeriod,
	}, 0)
	if err == nil {
		return true
	}

	// In a process that has real-time priority as a whole, the thread must not rise above the others. The Go runtime
	// sometimes spins until another thread has run, and with one such router on each CPU, no other thread ever would.
	if current, err := unix.SchedGetAttr(0, 0); err == nil && current.Policy == unix.SCHED_RR {
		return raiseAllThreads()
	}
	return unix.SchedSetAttr(0, &unix.SchedAttr{
		Size:     unix.SizeofSchedAttr,
		Policy:   unix.SCHED_FIFO,
		Priority: fifoPriority,
	}, 0) == nil
}

// raiseAllThreads gives the whole process the router's priority, which later threads inherit. It reports whether it
// succeeded.
func raiseAllThreads() bool {
	attr := unix.SchedAttr{Size: unix.SizeofSchedAttr, Policy: unix.SCHED_RR, Priority: fifoPriority}
	threads, err := os.ReadDir("/proc/self/task")
	for _, thread := range threads {
		id, _ := strconv.Atoi(thread.Name())
		if err := unix.SchedSetAttr(id, &attr, 0); err != nil && err != unix.ESRCH {
			return false
		}
	}
	return err == nil
}

// waitForWork blocks until a device is readable, or the earliest packet or the cross traffic is due.
func (r *router) waitForWork() error {
	var timeout *unix.Timespec
	if len(r.heap) > 0 {
		t := unix.NsecToTimespec(int64(max(0, r.heap[0].due-r.now())))
		timeout = &t
	}
	if r.hasCrossTraffic && (timeout == nil || timeout.Nano() > int64(crossTrafficInterval)) {
		t := unix.NsecToTimespec(int64(crossTrafficInterval))
		timeout = &t
	}
	if _, err := unix.Ppoll(r.polled, timeout, nil); err != nil && err != unix.EINTR {
		return os.NewSyscallError("ppoll", err)
	}
	return nil
}

// deliverDue writes all due packets to their destination devices.
func (r *router) deliverDue() {
	for len(r.heap) > 0 && r.heap[0].due <= r.now() {
		p := r.heap.pop()
		late := r.now() - p.due
		code := writePacket(p.to, p.data)
		r.bufferedBytes -= cap(p.data)
		r.mu.Lock()
		if code != 0 {
			r.stats.Overflown++
		} else {
			r.stats.Packets++
			r.stats.Bytes += int64(len(p.data) - headerBytes)
			r.stats.Errors.add(late)
		}
		r.mu.Unlock()
		r.pool.put(p.data)
	}
}

// readDevice reads up to readsMax packets from a device and routes them.
func (r *router) readDevice(d device) error {
	for range readsMax {
		n, _, code := unix.RawSyscall(unix.SYS_READ, uintptr(d.fd), uintptr(unsafe.Pointer(&r.packet)), largeBytes)
		switch code {
		case 0:
		case unix.EAGAIN:
			return nil
		case unix.EINTR:
			continue
		default:
			return os.NewSyscallError("read", code)
		}
		r.routePacket(d, r.packet[:n])
		r.deliverDue()
	}
	return nil
}

// routePacket handles a packet that was read from d. data starts with the virtio header. A packet passes
// through the model exactly once, while its addresses name the two nodes; see DESIGN.md, "NAT".
func (r *router) routePacket(d device, data []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	source, destination := packetAddrs(data)
	from, to := d.node, r.byAddr[destination]
	if d.kind == gatewayInside {
		from = r.byAddr[source]
	}
	switch {
	case to == nil:
		i := slices.IndexFunc(r.gateways, func(g *gateway) bool { return g.public == destination })
		if i < 0 || d.kind != nodeDevice || from.gateway != nil {
			r.stats.Strange++
			return
		}
		r.writeNow(r.gateways[i].ns.tun, data)
	case d.kind == gatewayOutside:
		r.writeNow(to.ns.tun, data)
	case from == nil, d.kind == nodeDevice && to.gateway != nil && to.gateway != from.gateway:
		r.stats.Strange++
	case from.gateway != nil && to.gateway == nil:
		r.schedulePacket(from, to, from.gateway.inside, data)
	default:
		r.schedulePacket(from, to, to.ns.tun, data)
	}
}

// writeNow passes a packet to a device without delay.
func (r *router) writeNow(fd int, data []byte) {
	if writePacket(fd, data) != 0 {
		r.stats.Overflown++
	}
}

// writePacket writes to a device. That never blocks, so a raw system call can skip the runtime's bookkeeping.
func writePacket(fd int, data []byte) unix.Errno {
	_, _, code := unix.RawSyscall(unix.SYS_WRITE, uintptr(fd), uintptr(unsafe.Pointer(&data[0])), uintptr(len(data)))
	return code
}

// schedulePacket drops a packet, or queues it to be written to the device fd when it is due.
func (r *router) schedulePacket(from, to *node, fd int, data []byte) {
	now, size := r.now(), wireSize(data)
	if size > netsim.PacketMax {
		r.stats.Strange++
		return
	}
	wait, err := r.model.QueueDelay(now, from.Name, to.Name, size)
	if err != nil {
		panic(fmt.Sprintf("wan: the model rejected nodes of its own topology: %v", err))
	}
	if wait > max(r.queueDelayMax, from.upWait+to.downWait) {
		r.stats.Dropped++
		return
	}
	due, ok, err := r.model.Send(now, from.Name, to.Name, size, r.draw)
	switch {
	case err != nil:
		panic(fmt.Sprintf("wan: the model rejected nodes of its own topology: %v", err))
	case !ok:
		r.stats.Lost++
	case r.bufferedBytes+largeBytes > BufferMax:
		r.stats.Overflown++
	default:
		b := r.pool.get(data)
		r.bufferedBytes += cap(b)
		r.order++
		r.heap.push(queuedPacket{due: due, order: r.order, to: fd, data: b})
	}
}

// packetAddrs returns the addresses of a packet, which are invalid unless it is IPv4.
func packetAddrs(data []byte) (source, destination netip.Addr) {
	const ipHeader, at = 20, headerBytes + 12
	if len(data) < headerBytes+ipHeader || data[headerBytes]>>4 != 4 {
		return source, destination
	}
	return netip.AddrFrom4([4]byte(data[at:])), netip.AddrFrom4([4]byte(data[at+4:]))
}

// wireSize returns the bytes that a packet would occupy on a real link. For a packet that combines several
// TCP segments through offloading, it counts the headers of every segment.
func wireSize(data []byte) int {
	if len(data) < headerBytes {
		return 1
	}
	size := len(data) - headerBytes
	headers, segment := int(binary.NativeEndian.Uint16(data[2:])), int(binary.NativeEndian.Uint16(data[4:]))
	if data[1] == unix.VIRTIO_NET_HDR_GSO_NONE || segment == 0 || size <= headers+segment {
		return max(size, 1)
	}
	return size + (size-headers-1)/segment*headers
}
