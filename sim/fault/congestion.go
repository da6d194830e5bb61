package fault

import "slices"

// Congestion makes a metadata disk slow, and lets its node know that. [DrawPlan] never draws it, because it has little
// effect unless it hits several replicas at once.
const Congestion Kind = "congestion"

var congestion = KindInfo{
	Kind:           Congestion,
	Description:    "a metadata store takes {} longer for each record, and reports that its disk cannot keep up",
	NeedsExtension: true,
	amount:         duration,
}

// Extras returns the descriptions of the kinds that can be added to a plan of any shape, in report order.
func Extras() []KindInfo { return append(Sleeps(), congestion, readErrors) }

// IsExtra reports whether the kind is one of Extras.
func (k Kind) IsExtra() bool {
	return slices.ContainsFunc(Extras(), func(info KindInfo) bool { return info.Kind == k })
}
