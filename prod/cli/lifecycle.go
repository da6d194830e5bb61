package cli

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/peer"
	"granary/core/api/admin/route"
	"granary/core/s3/lifecycle"
)

// lifecycleRuleSpec is a lifecycle rule as flags of a command, or as an entry of a manifest. A nil field is not
// specified.
type lifecycleRuleSpec struct {
	Prefix *string `toml:"prefix" placeholder:"PREFIX" help:"Key prefix of the rule (default: all objects)."`
	ID     string  `toml:"id" name:"id" placeholder:"ID" help:"Rule to add or change (default: one for each prefix)."`

	Expire *daysFlag `toml:"expire" placeholder:"DAYS" help:"Delete objects at this age, such as 90d; 0 never does."`

	ExpireNoncurrent *daysFlag `toml:"expire_noncurrent" placeholder:"DAYS" help:"Delete old versions after this time."`
	KeepNoncurrent   *int      `toml:"keep_noncurrent" placeholder:"N" help:"But keep this many of each object."`
	AbortUploads     *daysFlag `toml:"abort_uploads" placeholder:"DAYS" help:"Abort incomplete uploads at this age."`

	ExpireDeleteMarkers *bool `toml:"expire_delete_markers" help:"Remove delete markers that hide no version."`

	Transition *transitionFlag `toml:"transition" placeholder:"AGE" help:"Transition objects: now, 30d or never."`

	TransitionNoncurrent *transitionFlag `toml:"transition_noncurrent" placeholder:"AGE" help:"Likewise old versions."`

	TransitionClass string `toml:"transition_class" placeholder:"CLASS" help:"Their new class (default: STANDARD_IA)."`
}

func (s lifecycleRuleSpec) prefix() string { return *cmp.Or(s.Prefix, new("")) }

func (s lifecycleRuleSpec) ruleID() string {
	return cmp.Or(s.ID, bucketapi.DefaultLifecycleRuleID(s.prefix()))
}

// applyTo returns r with the specified fields replaced.
func (s lifecycleRuleSpec) applyTo(r lifecycle.Rule) lifecycle.Rule {
	r.ID, r.Prefix = s.ruleID(), *cmp.Or(s.Prefix, &r.Prefix)
	r.Days = int(*cmp.Or(s.Expire, new(daysFlag(r.Days))))
	r.NoncurrentDays = int(*cmp.Or(s.ExpireNoncurrent, new(daysFlag(r.NoncurrentDays))))
	if r.NoncurrentDays == 0 {
		r.NoncurrentKept = 0
	}
	r.NoncurrentKept = *cmp.Or(s.KeepNoncurrent, &r.NoncurrentKept)
	r.UploadDays = int(*cmp.Or(s.AbortUploads, new(daysFlag(r.UploadDays))))
	r.Markers = *cmp.Or(s.ExpireDeleteMarkers, &r.Markers)
	r.Transitions = s.Transition.applyTo(r.Transitions, s.TransitionClass)
	r.NoncurrentTransitions = s.TransitionNoncurrent.applyTo(r.NoncurrentTransitions, s.TransitionClass)
	return r
}

type bucketLifecycleCmd struct {
	Name string `arg:"" help:"Bucket name."`
	lifecycleRuleSpec
	Remove string `placeholder:"ID" help:"Remove the rule with this ID."`
	DryRun bool   `help:"Show how much the existing rules would expire or transition today."`
	RunNow bool   `name:"run" help:"Apply the rules now, instead of within a day."`
	Yes    bool   `help:"Confirm a rule that would delete existing objects."`
}

// Run shows a bucket's lifecycle rules, changes one of them, or shows how much they would expire today.
func (c bucketLifecycleCmd) Run(a *app) error {
	var b bucketapi.Bucket
	var err error
	switch changes := c.lifecycleRuleSpec != (lifecycleRuleSpec{}); {
	case changes && c.Remove != "", c.DryRun && (changes || c.Remove != "" || c.RunNow):
		return usageError{errors.New("change a rule, remove one, or preview the existing rules, but only one of these")}
	case c.DryRun:
		return c.previewExpiration(a)
	case c.Remove != "":
		err = callAdmin(a, admin.RemoveLifecycleRule.For(c.Name), bucketapi.RemoveLifecycleRuleRequest{ID: c.Remove},
			&b)
	case changes:
		b, err = c.changeRule(a)
	default:
		err = callAdmin(a, admin.GetBucket.For(c.Name), nil, &b)
	}
	if err != nil {
		return err
	}
	var node peer.NodeRef
	if c.RunNow {
		if err := callAdmin(a, admin.RunLifecycle.For(c.Name), nil, &node); err != nil {
			return fmt.Errorf("the rules are saved, but could not be applied now: %w", err)
		}
	}
	return a.printResult(append(lifecycle.Rules{}, b.Lifecycle...), func() {
		a.printLifecycleRules(b)
		if c.RunNow {
			a.printf("Node %s is applying the rules. To see what remains, run: granary bucket lifecycle %s --dry-run\n",
				cmp.Or(node.Name, node.ID), b.Name)
		}
	})
}

// changeRule changes the specified actions of a rule, and removes the rule if it has none left.
func (c bucketLifecycleCmd) changeRule(a *app) (changed bucketapi.Bucket, err error) {
	if c.lifecycleRuleSpec == (lifecycleRuleSpec{ID: c.ID, Prefix: c.Prefix}) {
		return changed, usageError{errors.New("specify an action, such as --expire 90d or --expire-noncurrent 30d")}
	}
	if err := c.checkTransitionClass(); err != nil {
		return changed, usageError{err}
	}
	var b bucketapi.Bucket
	if err := callAdmin(a, admin.GetBucket.For(c.Name), nil, &b); err != nil {
		return changed, err
	}
	var old lifecycle.Rule
	if i := slices.IndexFunc(b.Lifecycle, func(r lifecycle.Rule) bool { return r.ID == c.ruleID() }); i >= 0 {
		old = b.Lifecycle[i]
		if c.ID == "" && old.Filter.String() != (lifecycle.Filter{Prefix: c.prefix()}).String() {
			return changed, fmt.Errorf("the rule %q already exists, and applies to %s: choose a rule with --id", old.ID,
				old.Filter.String())
		}
	} else if c.ID != "" && c.Prefix == nil { // a mistyped ID must not create a rule that expires all objects
		return changed, fmt.Errorf("bucket %s has no lifecycle rule %q: to add it, specify --prefix, or --prefix '' "+
			"for all objects", c.Name, c.ID)
	}
	rule := c.applyTo(old)
	if old.ID != "" && rule.String() == "" {
		in := bucketapi.RemoveLifecycleRuleRequest{ID: old.ID}
		err = callAdmin(a, admin.RemoveLifecycleRule.For(c.Name), in, &changed)
	} else if err = c.confirmDeletions(a, rule); err == nil {
		err = callAdmin(a, admin.PutLifecycleRule.For(c.Name), rule, &changed)
	}
	return changed, err
}

// confirmDeletions shows how many existing objects a rule would delete. If there are any, it returns an error unless
// the user agrees.
func (c bucketLifecycleCmd) confirmDeletions(a *app, rule lifecycle.Rule) error {
	var effect bucketapi.LifecycleRuleEffect
	switch err := callAdmin(a, admin.PreviewLifecycleRule.For(c.Name), rule, &effect); {
	case err != nil || effect.Warning == "":
		return err
	case c.Yes:
		fmt.Fprintf(a.Err, "Warning: %s.\n", escapeTerminalText(effect.Warning))
	case !a.askToContinue(effect.Warning):
		return &route.Error{Code: route.CodeConfirmationRequired, Message: effect.Warning,
			Hint: "nothing was changed: confirm with --yes"}
	}
	return nil
}

func (a *app) printLifecycleRules(b bucketapi.Bucket) {
	t := a.newTable("RULE", "OBJECTS", "ACTION")
	for _, r := range b.Lifecycle {
		t.addRow(r.ID, r.Filter.String(), formatLifecycleActions(r))
	}
	t.flush("no lifecycle rules; add one with a flag such as --expire 90d or --expire-noncurrent 30d")
	a.printf("\nMultipart uploads that match no rule are aborted %d days after their last part.\n",
		lifecycle.DefaultUploadDays)
	if b.Lifecycle.HasTransitions() && !b.ErasureCoding {
		a.printf("Transitions save no space until the layout has an erasure code.\n")
	}
	if b.Versioning == bucketapi.VersioningOff &&
		slices.ContainsFunc(b.Lifecycle, func(r lifecycle.Rule) bool { return r.NoncurrentDays > 0 }) {
		a.printf("There are no noncurrent versions until you run: granary bucket versioning %s --enable\n", b.Name)
	}
	if b.Versioning != bucketapi.VersioningOff &&
		slices.ContainsFunc(b.Lifecycle, func(r lifecycle.Rule) bool { return r.Days > 0 }) &&
		!slices.ContainsFunc(b.Lifecycle, func(r lifecycle.Rule) bool { return r.NoncurrentDays > 0 }) {
		a.printf("Expired objects stay as versions, and free no space until you add --expire-noncurrent.\n")
	}
}

// previewExpiration pages through the bucket's lifecycle preview and prints the totals that would expire
// today.
func (c bucketLifecycleCmd) previewExpiration(a *app) error {
	var all bucketapi.LifecyclePreview
	for from := ""; ; {
		var part bucketapi.LifecyclePreview
		err := callAdmin(a, admin.PreviewLifecycle.For(c.Name), bucketapi.LifecyclePreviewQuery{Cursor: from}, &part)
		if err != nil {
			return err
		}
		all.Objects, all.Versions = all.Objects+part.Objects, all.Versions+part.Versions
		all.Uploads, all.Bytes = all.Uploads+part.Uploads, all.Bytes+part.Bytes
		all.Transitions += part.Transitions
		all.TransitionBytes += part.TransitionBytes
		if from = part.Next; from == "" {
			break
		}
	}
	return a.printResult(all, func() {
		t := a.newTable("WOULD EXPIRE TODAY", "AMOUNT")
		t.addRow("objects", strconv.FormatInt(all.Objects, 10))
		t.addRow("noncurrent versions and delete markers", strconv.FormatInt(all.Versions, 10))
		t.addRow("incomplete multipart uploads", strconv.FormatInt(all.Uploads, 10))
		t.addRow("space freed", formatSize(all.Bytes))
		t.flush("")
		if all.Transitions > 0 {
			a.printf("\nDue for a transition: %s, %s.\n", formatCount(int(all.Transitions), "version"),
				formatSize(all.TransitionBytes))
		}
	})
}
