package alert

import (
	"context"
	"fmt"

	"granary/core/rt"
)

// recipient is the unit of delivery and of retries: one mail address or chat room of a destination, or all of them.
type recipient struct {
	Destination
	// number is the position in the destination's URL, counted from 1, or 0 for the whole destination.
	number int
}

// listRecipients returns the recipients whose deliveries the ledger records separately.
func (w *Worker) listRecipients(d Destination) (all []recipient) {
	count := len(w.Sender.SplitRecipients(d.URL))
	if count == 1 {
		return []recipient{{Destination: d}}
	}
	for i := range count {
		all = append(all, recipient{Destination: d, number: i + 1})
	}
	return all
}

// send delivers a message. For a whole destination, it tries every address and returns the first error. An error
// identifies the address by its position, because the URL is a secret.
func (w *Worker) send(ctx context.Context, to recipient, m Message) error {
	ctx, cancel := w.Env.WithTimeout(ctx, sendTimeout)
	defer cancel()
	urls := w.Sender.SplitRecipients(to.URL)
	sendOne := func(i int) error {
		err := w.Sender.Send(ctx, urls[i], m)
		if err != nil && len(urls) > 1 {
			return fmt.Errorf("recipient %d of %d: %w", i+1, len(urls), err)
		}
		return err
	}
	if to.number > 0 {
		return sendOne(to.number - 1)
	}

	return rt.Each(ctx, w.Env, "send alert", len(urls), len(urls), func(_ context.Context, i int) error {
		return sendOne(i)
	})
}
