package fault

// ReadErrors makes a metadata disk fail to read some rows, which stay intact. It may therefore hit any number of
// machines, even the only one. [DrawPlan] never draws it.
const ReadErrors Kind = "read-errors"

var readErrors = KindInfo{
	Kind:           ReadErrors,
	Description:    "{} percent of a machine's rows cannot be read until they are written again, or the fault ends",
	NeedsExtension: true,
	amount:         number,
}
