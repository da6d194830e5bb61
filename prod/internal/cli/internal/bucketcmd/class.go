package bucketcmd

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/core/s3/lifecycle"
	"granary/prod/internal/cli/internal/app"
)

type bucketClassCmd struct {
	Name  string `arg:"" help:"Bucket name."`
	Class string `arg:"" optional:"" help:"STANDARD for full copies; others, such as STANDARD_IA, are coded."`
}

// Run shows or sets the storage class of a bucket's new objects.
func (c bucketClassCmd) Run(a *app.App) error {
	if c.Class == "" {
		return app.CallAndShow(a, admin.GetBucket.For(c.Name), nil, printStorageClass)
	}
	in := bucketapi.SetStorageClassRequest{Class: strings.ToUpper(c.Class)}
	return app.CallAndShow(a, admin.SetStorageClass.For(c.Name), in, printStorageClass)
}

func printStorageClass(a *app.App, b bucketapi.Bucket) {
	a.Printf("New objects in %s have the storage class %s.\n", b.Name, describeStorageClass(b)[0])
	if b.ErasureCoding && b.StorageClass != lifecycle.ClassStandard {
		a.Printf("To convert existing objects, run: granary bucket lifecycle %s --transition now --run\n", b.Name)
	}
}

func describeStorageClass(b bucketapi.Bucket) []string {
	switch class := cmp.Or(b.StorageClass, lifecycle.ClassStandard); {
	case class == lifecycle.ClassStandard:
		return []string{class}
	case b.ErasureCoding:
		return []string{class + " (erasure-coded)"}
	default:
		return []string{class + " (full copies, because the layout has no erasure code)"}
	}
}

// defaultTransitionClass is the target of a transition for which no class is specified.
const defaultTransitionClass = "STANDARD_IA"

// transitionFlag is the age in days at which a transition is due, or neverTransition.
type transitionFlag int

const neverTransition transitionFlag = -1

// UnmarshalText parses "now", "never", or a positive number of days. It rejects 0, which removes the other actions
// of a rule, but would start an irreversible transition at once.
func (f *transitionFlag) UnmarshalText(text []byte) error {
	var days app.Days
	switch err := days.UnmarshalText(text); {
	case string(text) == "now":
		*f = 0
	case string(text) == "never":
		*f = neverTransition
	case err != nil || days == 0:
		return fmt.Errorf("%.40q: expected now, never, or whole days, such as 30d", text)
	default:
		*f = transitionFlag(days)
	}
	return nil
}

// applyTo returns the transitions that replace old. A nil f keeps them. If class is empty, the class of the first
// old transition is kept.
func (f *transitionFlag) applyTo(old []lifecycle.Transition, class string) []lifecycle.Transition {
	if f == nil {
		return old
	}
	if *f == neverTransition {
		return nil
	}
	t := lifecycle.Transition{Class: defaultTransitionClass, Days: int(*f)}
	if len(old) > 0 {
		t.Class, t.Kept = old[0].Class, old[0].Kept
	}
	t.Class = cmp.Or(strings.ToUpper(class), t.Class)
	return []lifecycle.Transition{t}
}

// CheckTransitionClass rejects a transition class that would have no effect.
func (s LifecycleRuleSpec) CheckTransitionClass() error {
	if s.TransitionClass != "" && s.Transition == nil && s.TransitionNoncurrent == nil {
		return errors.New("a transition class needs a transition of current or noncurrent versions")
	}
	return nil
}
