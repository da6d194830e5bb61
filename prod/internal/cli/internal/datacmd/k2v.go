package datacmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/alecthomas/kong"

	k2v "granary/core/api/k2v/client"
	"granary/core/rt"
	"granary/core/rt/outbound"
	"granary/core/s3/auth"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/system/sched"
)

// K2V groups the commands that read and write K2V items.
type K2V struct {
	Read   k2vReadCmd   `cmd:"" help:"Show an item's values and causality token."`
	Insert k2vInsertCmd `cmd:"" help:"Write a value; with --token, replace the values it covers."`
	Delete k2vDeleteCmd `cmd:"" help:"Delete an item; with --token, only the values it covers."`
	List   k2vListCmd   `cmd:"" help:"List the items of a partition key."`
	Index  k2vIndexCmd  `cmd:"" help:"List a bucket's partition keys with their item counts."`
	Poll   k2vPollCmd   `cmd:"" help:"Wait for an item to change, then show it."`
	Export k2vExportCmd `cmd:"" help:"Write all items of a bucket to a file."`
	Import k2vImportCmd `cmd:"" help:"Write the items of an export to a bucket."`
}

// maxK2VValueSize is the most bytes read from standard input for a K2V value. The server's own limit is
// lower.
const maxK2VValueSize = 4 << 20

// k2vItemArgs holds the arguments that identify a K2V item.
type k2vItemArgs struct {
	Bucket string `arg:"" help:"Bucket name."`
	PK     string `arg:"" name:"partition-key" help:"Partition key."`
	SK     string `arg:"" name:"sort-key" help:"Sort key."`
}

// k2vRangeFlags holds the flags that select a range of K2V keys.
type k2vRangeFlags struct {
	Prefix  string `placeholder:"TEXT" help:"List only keys with this prefix."`
	Start   string `placeholder:"KEY" help:"Start at this key (inclusive)."`
	End     string `placeholder:"KEY" help:"End at this key (exclusive)."`
	Limit   int    `placeholder:"N" help:"Maximum number of results (default: all, up to 8 MiB)."`
	Reverse bool   `help:"List in descending order."`
}

// newK2VClient returns a K2V client for a bucket. The endpoint and credentials come from the variables that
// granary env prints, or else from the --dev store in the data directory. wait extends the request timeout
// for polls.
func newK2VClient(a *app.App, bucket string, wait time.Duration) (*k2v.Client, error) {
	env := sched.New(rt.NodeID{}, sched.Options{})
	client := outbound.WithStallTimeout(env, http.DefaultClient, app.RequestTimeout+wait)
	c := &k2v.Client{
		HTTP:     client,
		Bucket:   bucket,
		Now:      time.Now,
		Endpoint: a.Getenv("K2V_ENDPOINT"),
		Region:   a.Getenv("AWS_REGION"),
		Key:      auth.KeyID(a.Getenv("AWS_ACCESS_KEY_ID")),
		Secret:   auth.Secret(a.Getenv("AWS_SECRET_ACCESS_KEY")),
	}
	if c.Endpoint != "" && c.Key != "" && c.Secret != "" {
		c.Region = cmp.Or(c.Region, "us-east-1")
		return c, a.CheckEnvironmentKey(string(c.Key))
	}

	dev, s, err := a.LoadDevStore("K2V_ENDPOINT")
	if err != nil {
		return nil, err
	}
	if s.K2V == "" {
		return nil, errors.New("K2V is not enabled on the server: set k2v.listen")
	}

	c.Endpoint, c.Region = s.K2V, s.S3.Region
	c.Key, c.Secret = auth.KeyID(dev.KeyID), auth.Secret(dev.Secret)
	return c, nil
}

// k2vItemJSON is the --json representation of a K2V item.
type k2vItemJSON struct {
	SortKey string             `json:"sort_key"`
	Token   k2v.CausalityToken `json:"token"`
	Values  []k2v.Value        `json:"values"` // base64-encoded; null for a tombstone
}

func printK2VItem(a *app.App, i k2v.Item) error {
	return a.PrintResult(k2vItemJSON{i.SortKey, i.Token, i.Values}, func() {
		a.Printf("token    %s\n", i.Token)
		for _, v := range i.Values {
			a.Printf("%s\n", formatK2VValue(v))
		}
	})
}

func formatK2VValue(v k2v.Value) string {
	if v == nil {
		return "deleted"
	}
	return fmt.Sprintf("value    %q", v)
}

type k2vReadCmd struct{ k2vItemArgs }

// Run reads a K2V item.
func (c k2vReadCmd) Run(a *app.App) error {
	k, err := newK2VClient(a, c.Bucket, 0)
	if err != nil {
		return err
	}
	item, err := k.Read(a.Ctx, c.PK, c.SK)
	if err != nil {
		return err
	}
	return printK2VItem(a, item)
}

// causalityTokenFlag is a flag value that holds a causality token. It has its own decoder because one token in 64
// starts with a hyphen, which kong would parse as a flag.
type causalityTokenFlag k2v.CausalityToken

// Decode implements kong.MapperValue. It takes the next argument as the token even if it starts with a
// hyphen.
func (t *causalityTokenFlag) Decode(ctx *kong.DecodeContext) error {
	next := ctx.Scan.Pop()
	text, ok := next.Value.(string)
	if !ok || next.IsEOL() {
		return errors.New("missing value: expected a causality token from an earlier read or write")
	}
	*t = causalityTokenFlag(text)
	return nil
}

// nonEmptyTokenFlag is a causalityTokenFlag that limits which values a write may destroy. If an empty token counted as
// an omitted flag, an unset variable in a script would remove that limit.
type nonEmptyTokenFlag causalityTokenFlag

// Decode implements kong.MapperValue.
func (t *nonEmptyTokenFlag) Decode(ctx *kong.DecodeContext) error {
	err := (*causalityTokenFlag)(t).Decode(ctx)
	if err == nil && *t == "" {
		return errors.New("empty value: expected a causality token from an earlier read or write")
	}
	return err
}

// k2vConditionFlags holds the flags that make a K2V write conditional.
type k2vConditionFlags struct {
	IfToken  nonEmptyTokenFlag `xor:"seen" placeholder:"TOKEN" help:"Require this token to cover all values."`
	IfAbsent bool              `xor:"seen" help:"Require that the item has no value."`
}

type k2vInsertCmd struct {
	k2vItemArgs
	k2vConditionFlags
	Value string             `arg:"" optional:"" default:"-" help:"Value to write; if omitted or -, standard input."`
	Token causalityTokenFlag `xor:"seen" placeholder:"TOKEN" help:"Causality token of the values to replace."`
}

// Run writes a value to a K2V item.
func (c k2vInsertCmd) Run(a *app.App) error {
	value := []byte(c.Value)
	if c.Value == "-" {
		var err error
		if value, err = io.ReadAll(io.LimitReader(a.In, maxK2VValueSize)); err != nil {
			return fmt.Errorf("read the value from standard input: %w", err)
		}
	}
	return writeK2VItem(a, c.k2vItemArgs, c.Token, c.k2vConditionFlags, value)
}

type k2vDeleteCmd struct {
	k2vItemArgs
	IfToken nonEmptyTokenFlag `xor:"seen" placeholder:"TOKEN" help:"Require this token to cover all values."`
	Token   nonEmptyTokenFlag `xor:"seen" placeholder:"TOKEN" help:"Token of the values to delete (default: all)."`
}

// Run deletes a K2V item. Without a token, it reads the item first in order to delete all current values.
func (c k2vDeleteCmd) Run(a *app.App) error {
	if c.Token == "" && c.IfToken == "" {
		k, err := newK2VClient(a, c.Bucket, 0)
		if err != nil {
			return err
		}
		item, err := k.Read(a.Ctx, c.PK, c.SK)
		if e, ok := errors.AsType[*k2v.Error](err); ok && e.Code == "DataLost" {
			err = nil // a lost item has no token, and any write replaces it
		}
		if err != nil {
			return err
		}
		c.Token = nonEmptyTokenFlag(item.Token)
	}
	return writeK2VItem(a, c.k2vItemArgs, causalityTokenFlag(c.Token), k2vConditionFlags{IfToken: c.IfToken}, nil)
}

// writeK2VItem writes a value, or a tombstone if v is nil. It prints the new causality token, or a notice if
// there is none. granary returns none if the item has concurrent values, and Garage never returns one.
func writeK2VItem(a *app.App, i k2vItemArgs, token causalityTokenFlag, c k2vConditionFlags, v k2v.Value) error {
	k, err := newK2VClient(a, i.Bucket, 0)
	if err != nil {
		return err
	}

	var next k2v.CausalityToken
	if c == (k2vConditionFlags{}) {
		next, err = k.Insert(a.Ctx, i.PK, i.SK, k2v.CausalityToken(token), v)
	} else {
		condition := k2v.Condition{Absent: c.IfAbsent, Token: k2v.CausalityToken(c.IfToken)}
		next, err = k.InsertIf(a.Ctx, i.PK, i.SK, condition, v)
	}
	if errors.Is(err, k2v.ErrPrecondition) {
		return fmt.Errorf("%w; the current token is %s", err, next)
	}
	if err != nil {
		return err
	}

	return a.PrintResult(map[string]k2v.CausalityToken{"token": next}, func() {
		if next == "" {
			a.Printf("Done. Either the item has concurrent values, or the server returns no tokens for writes; " +
				"see granary k2v read.\n")
		} else {
			a.Printf("token    %s\n", next)
		}
	})
}

type k2vListCmd struct {
	Bucket string `arg:"" help:"Bucket name."`
	PK     string `arg:"" name:"partition-key" help:"Partition key."`
	k2vRangeFlags
	Conflicts bool `help:"List only items with concurrent values."`
	Deleted   bool `help:"Include deleted items."`
}

// Run lists the K2V items under a partition key.
func (c k2vListCmd) Run(a *app.App) error {
	k, err := newK2VClient(a, c.Bucket, 0)
	if err != nil {
		return err
	}

	page := k2v.SearchResult{More: true, NextStart: c.Start}
	for page.More && len(page.Items) == 0 {
		found, err := k.ReadBatch(a.Ctx, []k2v.Search{{
			PK:            c.PK,
			Prefix:        c.Prefix,
			Start:         page.NextStart,
			End:           c.End,
			Limit:         c.Limit,
			Reverse:       c.Reverse,
			ConflictsOnly: c.Conflicts,
			Tombstones:    c.Deleted,
		}})
		if err != nil {
			return err
		}
		page = found[0]
	}

	items := make([]k2vItemJSON, len(page.Items))
	for i, item := range page.Items {
		items[i] = k2vItemJSON{item.SortKey, item.Token, item.Values}
	}

	return a.PrintResult(map[string]any{"items": items, "more": page.More, "next_start": page.NextStart}, func() {
		for _, item := range items {
			a.Printf("%q\n", item.SortKey)
			for _, v := range item.Values {
				a.Printf("  %s\n", formatK2VValue(v))
			}
		}
		printNextPageHint(a, page.More, page.NextStart)
	})
}

// printNextPageHint prints the --start flag that continues a truncated listing.
func printNextPageHint(a *app.App, more bool, next string) {
	if more {
		a.Printf("More results are available: continue with --start %s\n", display.ShellQuoteIfNeeded(next))
	}
}

type k2vIndexCmd struct {
	Bucket string `arg:"" help:"Bucket name."`
	k2vRangeFlags
}

// Run lists the K2V partition keys of a bucket.
func (c k2vIndexCmd) Run(a *app.App) error {
	k, err := newK2VClient(a, c.Bucket, 0)
	if err != nil {
		return err
	}

	page := k2v.IndexPage{More: true, NextStart: c.Start}
	for page.More && len(page.Partitions) == 0 {
		page, err = k.ReadIndex(a.Ctx, k2v.Search{
			Prefix:  c.Prefix,
			Start:   page.NextStart,
			End:     c.End,
			Limit:   c.Limit,
			Reverse: c.Reverse,
		})
		if err != nil {
			return err
		}
	}

	return a.PrintResult(page, func() {
		t := a.NewTable("PARTITION KEY", "ITEMS", "CONFLICTS", "VALUES", "BYTES")
		for _, p := range page.Partitions {
			t.AddRow(fmt.Sprintf("%q", p.PK), p.Entries, p.Conflicts, p.Values, p.Bytes)
		}
		t.Flush("no partition keys")
		printNextPageHint(a, page.More, page.NextStart)
	})
}

type k2vPollCmd struct {
	k2vItemArgs
	Token   causalityTokenFlag `placeholder:"TOKEN" help:"Causality token of the known values (default: current)."`
	Timeout time.Duration      `default:"300s" help:"Maximum wait, from 1s to 600s (default: ${default})."`
}

// Run waits for a K2V item to change and prints it.
func (c k2vPollCmd) Run(a *app.App) error {
	k, err := newK2VClient(a, c.Bucket, c.Timeout)
	if err != nil {
		return err
	}

	if c.Token == "" {
		item, err := k.Read(a.Ctx, c.PK, c.SK)
		if err != nil && !errors.Is(err, k2v.ErrNoSuchItem) {
			return err
		}
		c.Token = causalityTokenFlag(item.Token)
	}

	item, err := k.Poll(a.Ctx, c.PK, c.SK, k2v.CausalityToken(c.Token), c.Timeout)
	if errors.Is(err, k2v.ErrNotModified) {
		return fmt.Errorf("the item did not change within %v", c.Timeout)
	}
	if err != nil {
		return err
	}
	return printK2VItem(a, item)
}
