package alert

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/rt"
	"granary/core/service/health"
	"granary/core/service/warning"
)

const (
	// batchDelay is how long the first member waits for further changes that can share a message.
	batchDelay = 8 * time.Second
	// takeOverDelay is how much longer each further member waits. It exceeds the time that its predecessor
	// needs to deliver a message and to replicate that fact.
	takeOverDelay = time.Minute
	// sendTimeout limits one delivery.
	sendTimeout = 20 * time.Second
	// overdueAge is the age at which an undelivered change causes a warning on every node.
	overdueAge = 2 * time.Minute
)

var retryBackoff = rt.Backoff{Min: 10 * time.Second, Max: 5 * time.Minute}

// outboxKey identifies a recipient by the name of its destination and its number.
type outboxKey struct {
	name   string
	number int
}

// outbox is the state of this node's deliveries to one recipient. Its times are on the Env.Now clock.
type outbox struct {
	added hlc.Stamp // Destination.Added
	// oldest is the stamp of the oldest pending change, which this node first saw at seen.
	oldest  hlc.Stamp
	seen    time.Duration
	sending bool
	backoff time.Duration
	retryAt time.Duration
	lastErr error
}

// startDeliveries starts a delivery to each recipient whose pending changes are due.
func (w *Worker) startDeliveries(destinations []Destination, o *observer) {
	var recipients []recipient
	for _, d := range destinations {
		recipients = append(recipients, w.listRecipients(d)...)
	}
	for _, d := range recipients {
		if box, batch := w.takeDueBatch(d, o); batch.Len() > 0 {
			w.Group.Go("deliver alert", func(ctx context.Context) error {
				err := rt.Guard(w.Env, "deliver alert", func() error { return w.send(ctx, d, newMessage(batch)) })
				if ctx.Err() == nil {
					w.finishDelivery(d, box, batch, err)
				}
				return nil
			})
		}
	}
}

// takeDueBatch returns the records that this node must now send to a recipient, and if there are any, marks the
// recipient's outbox as sending.
func (w *Worker) takeDueBatch(d recipient, o *observer) (*outbox, ledger) {
	w.lock.Lock()
	defer w.lock.Unlock()
	box, now := w.outboxes[outboxKey{d.Name, d.number}], w.Env.Now()
	if box == nil || box.added != d.Added {
		box = &outbox{added: d.Added}
		w.outboxes[outboxKey{d.Name, d.number}] = box
	}

	batch := w.ledger.FilterMap(func(key crdt.StringKey, r record) (record, bool) {
		return r, r.isPendingFor(d) && !o.contradicts(key, r)
	})
	if oldest := oldestChange(batch); oldest != box.oldest {
		box.oldest, box.seen = oldest, now
	}
	if batch.Len() == 0 && !box.sending {
		*box = outbox{added: d.Added}
	}
	if batch.Len() == 0 || box.sending || now < max(box.retryAt,
		box.seen+batchDelay+time.Duration(o.rank)*takeOverDelay) {
		return box, ledger{}
	}
	box.sending = true
	return box, batch
}

// oldestChange returns the lowest stamp of the records' changes, or 0 if there are none.
func oldestChange(records ledger) (oldest hlc.Stamp) {
	for _, r := range records.All() {
		if oldest == 0 || r.Change.Stamp < oldest {
			oldest = r.Change.Stamp
		}
	}
	return oldest
}

// finishDelivery records the result of sending a batch.
func (w *Worker) finishDelivery(d recipient, box *outbox, batch ledger, err error) {
	if err != nil {
		w.Env.Warn("failed to deliver an alert; it will be retried", "destination", d.Name, "err", err)
	} else {
		w.Env.Info("delivered an alert", "destination", d.Name, "changes", batch.Len())
	}

	w.lock.Lock()
	defer w.lock.Unlock()
	if err != nil {
		box.sending = false
		box.lastErr = err
		box.backoff = retryBackoff.Next(box.backoff)
		box.retryAt = w.Env.Now() + box.backoff
		return
	}

	*box = outbox{added: d.Added}
	delete(w.failedTests, d.Destination)
	now := hlc.At(w.Env.Wall())
	w.mergeLocked(batch.FilterMap(func(_ crdt.StringKey, r record) (record, bool) {
		r = r.markDelivered(d, now)
		return r, true
	}))
	w.unpublished = true
	w.wake.Unpark()
}

// DeliveryStatus reports a destination's backlog.
type DeliveryStatus struct {
	// Pending is the number of changes that some recipient has not received, and Age the age of the oldest.
	Pending int
	Age     time.Duration
	// LastErr is why this node's last attempt to deliver them failed, or else its last test. It is nil if this node has
	// not tried.
	LastErr error
}

// Status returns a destination's backlog according to this node's ledger.
func (w *Worker) Status(d Destination) (s DeliveryStatus) {
	recipients := w.listRecipients(d)
	w.lock.Lock()
	defer w.lock.Unlock()
	pending := w.ledger.FilterMap(func(_ crdt.StringKey, r record) (record, bool) {
		return r, slices.ContainsFunc(recipients, r.isPendingFor)
	})
	s.Pending, s.LastErr = pending.Len(), w.failedTests[d]
	if s.Pending == 0 {
		return s
	}
	s.Age = max(0, hlc.At(w.Env.Wall()).Sub(max(oldestChange(pending), d.Added)))
	for _, to := range slices.Backward(recipients) {
		if box := w.outboxes[outboxKey{to.Name, to.number}]; box != nil && box.added == d.Added {
			s.LastErr = cmp.Or(box.lastErr, s.LastErr)
		}
	}
	return s
}

// Warnings returns a warning for each destination that does not receive its alerts, or is known to be unable to. It
// sends no messages.
func (w *Worker) Warnings() (list health.Warnings) {
	destinations, err := w.Destinations()
	list.AddReadError(warning.AlertsUndelivered, "", "the alert destinations cannot be read", err)
	for _, d := range destinations {
		s := w.Status(d)
		cause := fmt.Sprintf("They have been waiting for %v to be delivered", s.Age.Truncate(time.Second))
		remedy := fmt.Sprintf("Check the destination, and try it with `granary alert test %s`.", d.Name)
		switch _, err := w.Sender.Describe(d.URL); {
		case err != nil: // another version has stored the URL, or a backup has restored it
			cause = fmt.Sprintf("Its URL is invalid (%v)", err)
			remedy = fmt.Sprintf("Correct it with `granary alert add %s URL`.", d.Name)
		case s.LastErr != nil && s.Pending == 0:
			cause = fmt.Sprintf("The last test from node %s has failed (%v)", w.NodeName, s.LastErr)
		case s.LastErr != nil:
			cause += fmt.Sprintf(" (%v)", s.LastErr)
		case s.Age < overdueAge:
			continue
		}
		list.Add(health.Warning{
			Kind:    warning.AlertsUndelivered,
			Subject: d.Name,
			Title:   fmt.Sprintf("alerts are not reaching %s", d.Name),
			Cause:   cause + ".",
			Remedy:  remedy,
		})
	}
	return list
}
