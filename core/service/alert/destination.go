package alert

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/rt/outbound"
	"granary/core/store/bucket"
)

const (
	// destinationsMax limits the destinations of a cluster.
	destinationsMax = 16
	// filePrefix starts the name of each replicated file that stores a destination.
	filePrefix = "alert/"
)

var destinationName = regexp.MustCompile(`^[A-Za-z0-9_-]{1,64}$`)

// Errors about destinations, for use with errors.Is. They never contain a URL.
var (
	ErrInvalidDestination = errors.New("invalid alert destination")
	ErrNoSuchDestination  = errors.New("no such alert destination")
	ErrNotDelivered       = errors.New("the alert was not delivered")
)

// Destination is a receiver of alerts. Every node stores all destinations.
type Destination struct {
	Name string `cbor:"1,keyasint"`
	// URL selects the service and the recipient. It is a secret.
	URL string `cbor:"2,keyasint"`
	// Added is when the destination got its URL. It is not told of warnings that cleared earlier.
	Added hlc.Stamp `cbor:"3,keyasint"`
}

// String returns the destination's name, so that logging it does not reveal its URL.
func (d Destination) String() string { return d.Name }

// GoString returns the same as String, to keep the URL out of logs.
func (d Destination) GoString() string { return d.Name }

// Sender delivers messages to the services that URLs name. It is safe for concurrent use, and its errors contain
// no secret part of a URL.
type Sender interface {
	// Describe validates a URL without contacting its server, and returns the part that is not secret.
	Describe(url string) (string, error)
	// SplitRecipients returns one URL for each mail address or chat room that a URL names, and otherwise the URL
	// itself. The ledger refers to recipients by position, so their order must be the same in every version.
	SplitRecipients(url string) []string
	// Send returns nil once the service has accepted the message. It returns when ctx is done, at the latest.
	Send(ctx context.Context, url string, m Message) error
}

// Destinations returns the destinations in this node's copy of the configuration, ordered by name.
func (w *Worker) Destinations() (all []Destination, err error) {
	names, err := w.Files.ListFiles(filePrefix)
	if err != nil {
		return nil, err
	}

	for _, name := range names {
		raw, err := w.Files.LocalFile(name)
		if err != nil {
			return nil, err
		}
		if raw == nil { // it has just been removed
			continue
		}
		var d Destination
		if err := codec.Unmarshal(raw, &d); err != nil {
			return nil, fmt.Errorf("alert destination %s: %w", strings.TrimPrefix(name, filePrefix), err)
		}
		all = append(all, d)
	}
	return all, nil
}

// ReadDestination returns the destination with the given name. A miss is confirmed with a quorum.
func (w *Worker) ReadDestination(ctx context.Context, name string) (d Destination, err error) {
	if !destinationName.MatchString(name) { // the name is not quoted, because it may be a misplaced URL
		return d, fmt.Errorf("%w: the name must consist of 1 to 64 letters, digits, hyphens and underscores",
			ErrInvalidDestination)
	}
	file, err := w.Files.ReadFile(ctx, filePrefix+name)
	if errors.Is(err, bucket.ErrNoSuchFile) {
		return d, fmt.Errorf("%w: %s", ErrNoSuchDestination, name)
	}
	if err == nil {
		err = codec.Unmarshal(file.Data, &d)
	}
	return d, err
}

// SetDestination adds a destination, or changes its URL. A new URL receives all current warnings. The caller
// validates a URL that an operator submits. One from a backup is stored regardless, because some of its recipients
// may work.
//
// Errors: ErrInvalidDestination; *quorum.Error.
func (w *Worker) SetDestination(ctx context.Context, name, url string) (Destination, error) {
	if len(url) > outbound.URLMax {
		return Destination{}, fmt.Errorf("%w: the URL has %d bytes, at most %d", ErrInvalidDestination, len(url),
			outbound.URLMax)
	}

	old, err := w.ReadDestination(ctx, name)
	if errors.Is(err, ErrNoSuchDestination) {
		var names []string
		names, err = w.Files.ListFiles(filePrefix)
		if len(names) >= destinationsMax {
			err = fmt.Errorf("%w: at most %d are allowed", ErrInvalidDestination, destinationsMax)
		}
	}
	if err != nil {
		return Destination{}, err
	}

	d := Destination{Name: name, URL: url, Added: w.stampAfter(old.Added)}
	if old.URL == url {
		d = old // written again, because the earlier write may have failed to reach a quorum
	}

	raw, err := codec.Marshal(d)
	if err != nil {
		return d, err
	}
	return d, w.Files.WriteFile(ctx, filePrefix+name, raw)
}

// RemoveDestination removes a destination.
//
// Errors: ErrInvalidDestination; ErrNoSuchDestination; *quorum.Error.
func (w *Worker) RemoveDestination(ctx context.Context, name string) error {
	if _, err := w.ReadDestination(ctx, name); err != nil {
		return err
	}
	return w.Files.WriteFile(ctx, filePrefix+name, nil)
}

// SendTest sends a test message from this node to a destination. A failure causes a warning on this node, until it
// delivers another message there.
//
// Errors: ErrInvalidDestination; ErrNoSuchDestination; ErrNotDelivered; *quorum.Error.
func (w *Worker) SendTest(ctx context.Context, name string) error {
	d, err := w.ReadDestination(ctx, name)
	if err != nil {
		return err
	}
	err = w.send(ctx, recipient{Destination: d}, Message{
		Title:  "granary: test",
		Alerts: []Alert{},
		Text:   fmt.Sprintf("This is a test of the alert destination %s, sent by node %s.", name, w.NodeName),
	})

	w.lock.Lock()
	defer w.lock.Unlock()
	if err == nil {
		delete(w.failedTests, d)
		return nil
	}
	if ctx.Err() == nil {
		w.failedTests[d] = err
	}
	return fmt.Errorf("%w to %s: %w", ErrNotDelivered, name, err)
}
