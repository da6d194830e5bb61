package wan

import (
	"time"
)

// queuedPacket is a packet waiting for its delivery time.
type queuedPacket struct {
	due   time.Duration
	order uint64 // sequence number, which breaks ties
	to    int    // file descriptor of the destination device
	data  []byte // virtio header and packet, in a buffer from bufferPool
}

func (p *queuedPacket) before(q *queuedPacket) bool {
	return p.due < q.due || (p.due == q.due && p.order < q.order)
}

// packetHeap is a min-heap of packets by delivery time. It avoids container/heap, which would allocate for
// each packet.
type packetHeap []queuedPacket

func (h *packetHeap) push(p queuedPacket) {
	*h = append(*h, p)
	s := *h
	for i := len(s) - 1; i > 0; {
		up := (i - 1) / 2
		if !s[i].before(&s[up]) {
			return
		}
		s[i], s[up] = s[up], s[i]
		i = up
	}
}

// pop removes and returns the earliest packet. The heap must not be empty.
func (h *packetHeap) pop() queuedPacket {
	s := *h
	first, last := s[0], len(s)-1
	s[0] = s[last]
	s[last] = queuedPacket{}
	s = s[:last]
	*h = s
	for i := 0; ; {
		down := 2*i + 1
		if down >= last {
			return first
		}
		if right := down + 1; right < last && s[right].before(&s[down]) {
			down = right
		}
		if !s[down].before(&s[i]) {
			return first
		}
		s[i], s[down] = s[down], s[i]
		i = down
	}
}

// bufferPool recycles packet buffers in two sizes, because most packets are small but segment trains are
// large.
type bufferPool struct{ small, large [][]byte }

const (
	smallBytes = 2 << 10
	largeBytes = 64<<10 + headerBytes
)

// get returns a pooled copy of data, which must not exceed largeBytes.
func (p *bufferPool) get(data []byte) []byte {
	list, size := &p.small, smallBytes
	if len(data) > smallBytes {
		list, size = &p.large, largeBytes
	}
	n := len(*list)
	if n == 0 {
		return append(make([]byte, 0, size), data...)
	}
	b := (*list)[n-1]
	*list = (*list)[:n-1]
	return append(b[:0], data...)
}

func (p *bufferPool) put(b []byte) {
	if cap(b) == smallBytes {
		p.small = append(p.small, b)
	} else {
		p.large = append(p.large, b)
	}
}
