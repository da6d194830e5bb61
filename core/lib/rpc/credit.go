package rpc

import "fmt"

// windowMax limits a stream's unused flow-control credit, so that sums cannot overflow.
const windowMax = 1 << 30

// sendCredit is the flow-control credit of a stream's sender: the number of bytes it may still send.
type sendCredit struct{ available int64 }

// take consumes up to want bytes of credit and returns the number consumed.
func (c *sendCredit) take(want int) int {
	n := min(int64(want), c.available)
	c.available -= n
	return int(n)
}

// grant adds credit granted by the receiver.
func (c *sendCredit) grant(more uint32) error {
	if more == 0 || c.available+int64(more) > windowMax {
		return fmt.Errorf("%w: credit of %d on top of %d", errFrame, more, c.available)
	}
	c.available += int64(more)
	return nil
}

// recvCredit is the receiver's flow-control state for a stream, the counterpart of sendCredit.
type recvCredit struct {
	window      int64
	outstanding int64 // bytes that the sender may still send
	owed        int64 // bytes consumed but not yet granted back
}

func newRecvCredit(window int) recvCredit {
	return recvCredit{window: int64(window), outstanding: int64(window)}
}

// recordReceived accounts for n bytes of received data. It fails if they exceed the sender's credit.
func (c *recvCredit) recordReceived(n int) error {
	if int64(n) > c.outstanding {
		return fmt.Errorf("%w: %d bytes of data with a credit of %d", errFrame, n, c.outstanding)
	}
	c.outstanding -= int64(n)
	return nil
}

// recordConsumed accounts for n bytes read from the buffer and returns the credit to grant now, which is 0
// until half a window is owed. This keeps credit frames rare without ever leaving the sender waiting for
// credit that is due.
func (c *recvCredit) recordConsumed(n int) uint32 {
	c.owed += int64(n)
	if c.owed*2 < c.window {
		return 0
	}
	more := c.owed
	c.owed, c.outstanding = 0, c.outstanding+more
	return uint32(more)
}
