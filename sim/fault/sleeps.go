package fault

import "slices"

// Faults that stop a machine's monotonic clock. Sleeps describes each of them. [DrawPlan] never draws them, because
// they become dangerous only if they outlast a lease, and so need longer durations than its faults have.
const (
	Suspend Kind = "suspend"
	VMPause Kind = "vm-pause"
)

var sleeps = []KindInfo{
	{
		Kind: Suspend,
		Description: "a machine is suspended to RAM, which stops its monotonic clock; the runtime " +
			"restarts the node when the fault ends",
	},
	{
		Kind: VMPause,
		Description: "a virtual machine is paused, which stops both of its clocks; its date is " +
			"corrected five seconds after the fault ends",
	},
}

// Sleeps returns the descriptions of all kinds of sleep, in report order.
func Sleeps() []KindInfo { return slices.Clone(sleeps) }

// IsSleep reports whether the kind is one of Sleeps.
func (k Kind) IsSleep() bool { return k == Suspend || k == VMPause }
