package driver

import "granary/sim/model/checker"

// allEvents selects every event that the guide lists.
var allEvents = []string{"ObjectCreated:*", "ObjectRemoved:*", "LifecycleExpiration:*", "ObjectTagging:*",
	"LifecycleTransition", "ObjectAcl:Put"}

// awaitEvents waits until the webhook has received all events, or the patience has run out. The checker reports the
// missing ones.
func (d *Driver) awaitEvents() {
	checked := -1 // the number of events at the last check
	for deadline := d.now() + patience; d.now() < deadline; d.cluster.Sleep(patiencePause) {
		received := 0
		for _, b := range d.buckets {
			received += len(d.history.Events[b.name])
		}
		if received != checked && len(checker.CheckEvents(d.history)) == 0 {
			return
		}
		checked = received
	}
}
