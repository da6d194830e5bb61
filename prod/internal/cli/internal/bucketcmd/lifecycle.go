package bucketcmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/peer"
	"granary/core/api/admin/route"
	"granary/core/s3/lifecycle"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// LifecycleRuleSpec is a lifecycle rule as flags of a command, or as an entry of a manifest. A nil field is not
// specified.
type LifecycleRuleSpec struct {
	Prefix *string `toml:"prefix" placeholder:"PREFIX" help:"Key prefix of the rule (default: all objects)."`
	ID     string  `toml:"id" name:"id" placeholder:"ID" help:"Rule to add or change (default: one for each prefix)."`

	Expire *app.Days `toml:"expire" placeholder:"DAYS" help:"Delete objects at this age, such as 90d; 0 never does."`

	ExpireNoncurrent *app.Days `toml:"expire_noncurrent" placeholder:"DAYS" help:"Delete old versions after this time."`
	KeepNoncurrent   *int      `toml:"keep_noncurrent" placeholder:"N" help:"But keep N, counting delete markers."`
	AbortUploads     *app.Days `toml:"abort_uploads" placeholder:"DAYS" help:"Abort incomplete uploads at this age."`

	ExpireDeleteMarkers *bool `toml:"expire_delete_markers" help:"Remove delete markers that hide no version."`

	Transition *transitionFlag `toml:"transition" placeholder:"AGE" help:"Transition objects: now, 30d or never."`

	TransitionNoncurrent *transitionFlag `toml:"transition_noncurrent" placeholder:"AGE" help:"Likewise old versions."`

	TransitionClass string `toml:"transition_class" placeholder:"CLASS" help:"Their new class (default: STANDARD_IA)."`
}

func (s LifecycleRuleSpec) prefix() string { return *cmp.Or(s.Prefix, new("")) }

func (s LifecycleRuleSpec) ruleID() string {
	return cmp.Or(s.ID, bucketapi.DefaultLifecycleRuleID(s.prefix()))
}

// ApplyTo returns r with the specified fields replaced.
func (s LifecycleRuleSpec) ApplyTo(r lifecycle.Rule) lifecycle.Rule {
	r.ID, r.Prefix = s.ruleID(), *cmp.Or(s.Prefix, &r.Prefix)
	r.Days = int(*cmp.Or(s.Expire, new(app.Days(r.Days))))
	r.NoncurrentDays = int(*cmp.Or(s.ExpireNoncurrent, new(app.Days(r.NoncurrentDays))))
	if r.NoncurrentDays == 0 {
		r.NoncurrentKept = 0
	}
	r.NoncurrentKept = *cmp.Or(s.KeepNoncurrent, &r.NoncurrentKept)
	r.UploadDays = int(*cmp.Or(s.AbortUploads, new(app.Days(r.UploadDays))))
	r.Markers = *cmp.Or(s.ExpireDeleteMarkers, &r.Markers)
	r.Transitions = s.Transition.applyTo(r.Transitions, s.TransitionClass)
	r.NoncurrentTransitions = s.TransitionNoncurrent.applyTo(r.NoncurrentTransitions, s.TransitionClass)
	return r
}

type bucketLifecycleCmd struct {
	Name string `arg:"" help:"Bucket name."`
	LifecycleRuleSpec
	Remove string `placeholder:"ID" help:"Remove the rule with this ID."`
	DryRun bool   `help:"Show how much the existing rules would expire or transition today."`
	RunNow bool   `name:"run" help:"Apply the rules now, instead of within a day."`
	Yes    bool   `help:"Confirm a rule that would delete existing objects."`
}

// Run shows a bucket's lifecycle rules, changes one of them, or shows how much they would expire today.
func (c bucketLifecycleCmd) Run(a *app.App) error {
	var b bucketapi.Bucket
	var err error
	switch changes := c.LifecycleRuleSpec != (LifecycleRuleSpec{}); {
	case changes && c.Remove != "", c.DryRun && (changes || c.Remove != "" || c.RunNow):
		return app.UsageError(
			errors.New("change a rule, remove one, or preview the existing rules, but only one of these"))
	case c.DryRun:
		return c.previewExpiration(a)
	case c.Remove != "":
		err = app.Call(a, admin.RemoveLifecycleRule.For(c.Name), bucketapi.RemoveLifecycleRuleRequest{ID: c.Remove},
			&b)
	case changes:
		b, err = c.changeRule(a)
	default:
		err = app.Call(a, admin.GetBucket.For(c.Name), nil, &b)
	}
	if err != nil {
		return err
	}

	var node peer.NodeRef
	if c.RunNow {
		if err := app.Call(a, admin.RunLifecycle.For(c.Name), nil, &node); err != nil {
			return fmt.Errorf("the rules are saved, but could not be applied now: %w", err)
		}
	}

	return a.PrintResult(append(lifecycle.Rules{}, b.Lifecycle...), func() {
		printLifecycleRules(a, b)
		if c.RunNow {
			a.Printf("Node %s is applying the rules. To see what remains, run: granary bucket lifecycle %s --dry-run\n",
				cmp.Or(node.Name, node.ID), b.Name)
		}
	})
}

// changeRule changes the specified actions of a rule, and removes the rule if it has none left.
func (c bucketLifecycleCmd) changeRule(a *app.App) (changed bucketapi.Bucket, err error) {
	if c.LifecycleRuleSpec == (LifecycleRuleSpec{ID: c.ID, Prefix: c.Prefix}) {
		return changed, app.UsageError(errors.New("specify an action, such as --expire 90d or --expire-noncurrent 30d"))
	}
	if err := c.CheckTransitionClass(); err != nil {
		return changed, app.UsageError(err)
	}

	err = editBucket(a, c.Name, func(b bucketapi.Bucket) (err error) {
		changed, err = c.replaceRule(a, bucketapi.FindLifecycleRule(b.Lifecycle, c.ruleID()))
		return err
	})
	return changed, err
}

// replaceRule implements changeRule, given the existing rule or nil.
func (c bucketLifecycleCmd) replaceRule(a *app.App, existing *lifecycle.Rule) (changed bucketapi.Bucket, err error) {
	var old lifecycle.Rule
	if existing != nil {
		old = *existing
		if c.ID == "" && old.Filter.String() != (lifecycle.Filter{Prefix: c.prefix()}).String() {
			return changed, fmt.Errorf("the rule %q already exists, and applies to %s: choose a rule with --id", old.ID,
				old.Filter.String())
		}
	} else if c.ID != "" && c.Prefix == nil { // a mistyped ID must not create a rule that expires all objects
		return changed, fmt.Errorf("bucket %s has no lifecycle rule %q: to add it, specify --prefix, or --prefix '' "+
			"for all objects", c.Name, c.ID)
	}

	unchanged := bucketapi.IfUnchanged(existing)
	rule := c.ApplyTo(old)
	if old.ID != "" && rule.String() == "" {
		in := bucketapi.RemoveLifecycleRuleRequest{ID: old.ID, Precondition: unchanged}
		err = app.Call(a, admin.RemoveLifecycleRule.For(c.Name), in, &changed)
	} else if err = c.confirmDeletions(a, rule); err == nil {
		in := bucketapi.EditLifecycleRuleRequest{Rule: rule, Precondition: unchanged}
		err = app.Call(a, admin.EditLifecycleRule.For(c.Name), in, &changed)
	}
	return changed, err
}

// confirmDeletions shows how many existing objects a rule would delete. If there are any, it returns an error unless
// the user agrees.
func (c bucketLifecycleCmd) confirmDeletions(a *app.App, rule lifecycle.Rule) error {
	var effect bucketapi.LifecycleRuleEffect
	switch err := app.Call(a, admin.PreviewLifecycleRule.For(c.Name), rule, &effect); {
	case err != nil || effect.Warning == "":
		return err
	case c.Yes:
		fmt.Fprintf(a.Err, "Warning: %s.\n", app.EscapeTerminalText(effect.Warning))
	case !a.AskToContinue(effect.Warning):
		return &route.Error{
			Code:    route.CodeConfirmationRequired,
			Message: effect.Warning,
			Hint:    "nothing was changed: confirm with --yes",
		}
	}
	return nil
}

func printLifecycleRules(a *app.App, b bucketapi.Bucket) {
	t := a.NewTable("RULE", "OBJECTS", "ACTION")
	for _, r := range b.Lifecycle {
		t.AddRow(r.ID, r.Filter.String(), formatLifecycleActions(r))
	}

	t.Flush("no lifecycle rules; add one with a flag such as --expire 90d or --expire-noncurrent 30d")
	a.Printf("\nMultipart uploads that match no rule are aborted %d days after their last part.\n",
		lifecycle.DefaultUploadDays)
	if b.Lifecycle.HasTransitions() && !b.ErasureCoding {
		a.Printf("Transitions save no space until the layout has an erasure code.\n")
	}
	if b.Versioning == bucketapi.VersioningOff &&
		slices.ContainsFunc(b.Lifecycle, func(r lifecycle.Rule) bool { return r.NoncurrentDays > 0 }) {
		a.Printf("There are no noncurrent versions until you run: granary bucket versioning %s --enable\n", b.Name)
	}
	if slices.ContainsFunc(b.Lifecycle, func(r lifecycle.Rule) bool { return r.Days > 0 || r.Date != 0 }) {
		printExpirationEffect(a, b)
	}
}

// printExpirationEffect explains what becomes of an expired object in a bucket that has versions.
func printExpirationEffect(a *app.App, b bucketapi.Bucket) {
	expiresVersions := func(r lifecycle.Rule) bool { return r.NoncurrentDays > 0 && !r.Disabled }
	switch {
	case b.TrashDays > 0:
		a.Printf("Expired objects stay in the trash for %d days, and free no space until then.\n", b.TrashDays)
	case b.Versioning == bucketapi.VersioningSuspended:
		a.Printf("Versioning is suspended, so expiration permanently deletes a key's null version. Only versions " +
			"that were written while it was enabled remain.\n")
	case b.Versioning == bucketapi.VersioningEnabled && !slices.ContainsFunc(b.Lifecycle, expiresVersions):
		a.Printf("Expired objects stay as versions, and free no space until you add --expire-noncurrent.\n")
	}
}

// previewExpiration pages through the bucket's lifecycle preview and prints the totals that would expire
// today.
func (c bucketLifecycleCmd) previewExpiration(a *app.App) error {
	var all bucketapi.LifecyclePreview
	for from := ""; ; {
		var part bucketapi.LifecyclePreview
		err := app.Call(a, admin.PreviewLifecycle.For(c.Name), bucketapi.LifecyclePreviewQuery{Cursor: from}, &part)
		if err != nil {
			return err
		}
		all.Objects, all.Versions = all.Objects+part.Objects, all.Versions+part.Versions
		all.Uploads, all.Bytes = all.Uploads+part.Uploads, all.Bytes+part.Bytes
		all.Transitions += part.Transitions
		all.TransitionBytes += part.TransitionBytes
		from = part.Next
		if from == "" {
			break
		}
	}

	return a.PrintResult(all, func() {
		t := a.NewTable("WOULD EXPIRE TODAY", "AMOUNT")
		t.AddRow("objects", all.Objects)
		t.AddRow("noncurrent versions and delete markers", all.Versions)
		t.AddRow("incomplete multipart uploads", all.Uploads)
		t.AddRow("space freed", display.Size(all.Bytes))
		t.Flush("")
		if all.Transitions > 0 {
			a.Printf("\nDue for a transition: %s, %s.\n", display.Count(int(all.Transitions), "version"),
				display.Size(all.TransitionBytes))
		}
	})
}
