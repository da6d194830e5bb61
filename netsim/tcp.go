package netsim

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// TCPParams holds the parameters of the Stream model. Start from DefaultTCP; Validate checks the valid ranges.
type TCPParams struct {
	// Segment is the payload size of a full packet, and Header the overhead per packet on the wire, in bytes.
	Segment, Header int
	// InitialWindow is the congestion window of a new or previously idle connection, in segments.
	InitialWindow int
	// Train is the maximum number of segments simulated as one event. Paths with losses or a short queue use
	// trains of one segment, so that each loss has a realistic cost. Larger trains are cheaper to simulate, but
	// share links more coarsely.
	Train int
	// Window is the maximum congestion window and Receive is the size of the receive buffer, in bytes.
	Window, Receive int64
	// InitialRTO is the retransmission timeout until a round-trip time has been measured. After that, the
	// timeout is the smoothed round-trip time plus the larger of MinRTO and four times its deviation. It
	// doubles with each consecutive timeout, up to MaxRTO.
	InitialRTO, MinRTO, MaxRTO time.Duration
	// AckDelay is how long the acknowledgement of a single train of less than two segments waits to be
	// piggybacked on reverse data. It applies only to joined streams. Zero disables delayed acknowledgements.
	AckDelay time.Duration
	// KeepWindow preserves the congestion window when a connection is idle for longer than its retransmission
	// timeout. By default, each such timeout halves the window, down to InitialWindow.
	KeepWindow bool
}

// DefaultTCP returns the parameters of an untuned Linux host:
//
//   - segments of 1460 + 40 bytes, and an initial window of 10 segments (RFC 6928);
//   - a 4 MiB congestion window and receive buffer (the third value of tcp_wmem);
//   - initial, minimum and maximum timeouts of 1 s, 200 ms and 120 s (RFC 6298; TCP_RTO_MIN, TCP_RTO_MAX);
//   - acknowledgements delayed by 40 ms (RFC 1122; TCP_DELACK_MIN);
//   - slow start after idle (RFC 5681 §4.1; tcp_slow_start_after_idle).
func DefaultTCP() TCPParams {
	return TCPParams{
		Segment:       1460,
		Header:        40,
		InitialWindow: 10,
		Train:         10,
		Window:        4 << 20,
		Receive:       4 << 20,
		InitialRTO:    time.Second,
		MinRTO:        200 * time.Millisecond,
		MaxRTO:        120 * time.Second,
		AckDelay:      40 * time.Millisecond,
	}
}

// ErrTCP is wrapped by all errors about invalid TCP parameters.
var ErrTCP = errors.New("invalid TCP parameters")

// Validate reports all invalid parameters at once.
func (t TCPParams) Validate() error {
	var faults []string
	check := func(ok bool, format string, args ...any) {
		if !ok {
			faults = append(faults, fmt.Sprintf(format, args...))
		}
	}
	check(t.Segment > 0 && t.Segment <= 64<<10, "Segment %d, want 1 to 65536", t.Segment)
	check(t.Header > 0 && t.Header <= 1<<10, "Header %d, want 1 to 1024", t.Header)
	check(t.InitialWindow > 0 && t.InitialWindow <= 1<<16, "InitialWindow %d, want 1 to 65536", t.InitialWindow)
	check(t.Train > 0 && t.Train*(t.Segment+t.Header) <= PacketMax,
		"Train %d of %d bytes, want 1 or more and at most %d bytes in all",
		t.Train, t.Segment+t.Header, PacketMax)
	check(t.Window >= int64(t.Segment), "Window %d, want a Segment or more", t.Window)
	check(t.Receive >= 2*int64(t.Segment), "Receive %d, want two Segments or more", t.Receive)
	check(t.MinRTO > 0 && t.MinRTO <= t.InitialRTO && t.InitialRTO <= t.MaxRTO && t.MaxRTO <= DelayMax,
		"MinRTO %v, InitialRTO %v, MaxRTO %v: want 0 < MinRTO <= InitialRTO <= MaxRTO <= %v",
		t.MinRTO, t.InitialRTO, t.MaxRTO, DelayMax)
	check(t.AckDelay >= 0 && t.AckDelay < t.MinRTO, "AckDelay %v, want 0 or more and less than MinRTO", t.AckDelay)
	if faults == nil {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrTCP, strings.Join(faults, "; "))
}

// rtoEstimator computes the retransmission timeout from round-trip time samples. Source: RFC 6298, with
// Linux's lower bound on the deviation term.
type rtoEstimator struct {
	srtt, rttvar time.Duration
	backoff      int // number of consecutive timeouts
}

func (e *rtoEstimator) addSample(r time.Duration) {
	if e.srtt == 0 {
		e.srtt, e.rttvar = r, r/2
		return
	}
	e.rttvar += ((r - e.srtt).Abs() - e.rttvar) / 4
	e.srtt += (r - e.srtt) / 8
}

// baseRTO returns the retransmission timeout without backoff.
func (e *rtoEstimator) baseRTO(t TCPParams) time.Duration {
	if e.srtt == 0 {
		return t.InitialRTO
	}
	return min(e.srtt+max(4*e.rttvar, t.MinRTO), t.MaxRTO)
}

// currentRTO returns the retransmission timeout with exponential backoff.
func (e *rtoEstimator) currentRTO(t TCPParams) time.Duration {
	d := e.baseRTO(t)
	for range e.backoff {
		d = min(2*d, t.MaxRTO)
	}
	return d
}
