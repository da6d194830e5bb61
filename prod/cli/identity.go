package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/peopleapi"
	"granary/core/s3/policy"
	"granary/core/store/identity"
)

type userCmd struct {
	List    identityListCmd   `cmd:"" help:"List users."`
	Create  userCreateCmd     `cmd:"" help:"Create a user."`
	Invite  userInviteCmd     `cmd:"" help:"Print a link to set a password. Resets an existing one."`
	Info    identityInfoCmd   `cmd:"" help:"Show a user's groups, keys and trust rules."`
	Disable userDisableCmd    `cmd:"" help:"Refuse a user's keys, sessions and share links."`
	Enable  userEnableCmd     `cmd:"" help:"Enable a disabled user."`
	SignOut signOutCmd        `cmd:"" help:"End a user's console sessions and temporary credentials."`
	Delete  identityDeleteCmd `cmd:"" help:"Delete a user with all keys, share links and grants."`
	Import  userImportCmd     `cmd:"" help:"Import users, groups, keys and policies from MinIO."`

	DefaultQuota defaultQuotaCmd `cmd:"" help:"Show or set the quota of new users and places."`
}

type groupCmd struct {
	List   identityListCmd   `cmd:"" help:"List groups."`
	Create groupCreateCmd    `cmd:"" help:"Create a group."`
	Info   identityInfoCmd   `cmd:"" help:"Show a group's members and trust rules."`
	Add    groupAddCmd       `cmd:"" help:"Add a user, role or access key to a group."`
	Remove groupRemoveCmd    `cmd:"" help:"Remove a member from a group."`
	Delete identityDeleteCmd `cmd:"" help:"Delete a group and its grants."`
}

type roleCmd struct {
	List    identityListCmd   `cmd:"" help:"List roles."`
	Create  userCreateCmd     `cmd:"" help:"Create a role."`
	Info    identityInfoCmd   `cmd:"" help:"Show a role's groups and trust rules."`
	SignOut signOutCmd        `cmd:"" help:"End all sessions of a role."`
	Delete  identityDeleteCmd `cmd:"" help:"Delete a role and its grants."`
}

// AfterApply selects the kind of identity for the subcommands that users, groups and roles share.
func (c *userCmd) AfterApply() error {
	const kind = identity.KindUser
	c.List.kind, c.Create.kind, c.Info.kind, c.SignOut.kind, c.Delete.kind = kind, kind, kind, kind, kind
	c.Disable.kind, c.Enable.kind = kind, kind
	return nil
}

// AfterApply selects the kind of identity for the shared subcommands.
func (c *groupCmd) AfterApply() error {
	const kind = identity.KindGroup
	c.List.kind, c.Create.kind, c.Info.kind, c.Delete.kind = kind, kind, kind, kind
	return nil
}

// AfterApply selects the kind of identity for the shared subcommands.
func (c *roleCmd) AfterApply() error {
	const kind = identity.KindRole
	c.List.kind, c.Create.kind, c.Info.kind, c.SignOut.kind, c.Delete.kind = kind, kind, kind, kind, kind
	return nil
}

// identityArg is the argument that names a user, group or role.
type identityArg struct {
	Name string `arg:"" help:"Name."`
	kind identity.Kind
}

func (c identityArg) id() string {
	return string(c.kind.ID(strings.TrimPrefix(c.Name, c.kind.String()+"/")))
}

// readIdentityPolicy reads and validates a policy file. An empty name yields an empty policy.
func readIdentityPolicy(file string) (string, error) {
	if file == "" {
		return "", nil
	}
	f, err := os.Open(file)
	if err != nil {
		return "", usageError{err}
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, policy.SizeMax+1))
	if err == nil {
		_, err = policy.ParseIdentity(string(text))
	}
	if err != nil {
		return "", usageError{fmt.Errorf("file %s: %w", file, err)}
	}
	return string(text), nil
}

type identityListCmd struct{ kind identity.Kind }

// Run lists the users, groups or roles.
func (c identityListCmd) Run(a *app) error {
	kind := c.kind.String()
	return callAndPrint(a, admin.ListIdentities, peopleapi.IdentityQuery{Kind: kind}, func(list []peopleapi.Identity) {
		t := a.newTable(strings.ToUpper(kind), "CREATED", "POLICY", "GROUPS", "TRUST RULES", "NOTE")
		for _, i := range list {
			note := "-"
			if i.Disabled {
				note = "disabled"
			} else if i.Scope != "" {
				note = "scope " + i.Scope
			} else if time.Now().Before(i.InvitedUntil) {
				note = "invited"
			}
			t.addRow(identity.KeyID(i.ID).Name(), formatTime(i.Created), yesNo(i.Policy != ""),
				joinOrDash(slices.Concat(i.Groups, i.ClaimedGroups)), len(i.Trust), note)
		}
		t.flush("no " + kind + "s; create one with granary " + kind + " create NAME")
	})
}

type userCreateCmd struct {
	identityArg
	Policy           string   `placeholder:"FILE" help:"JSON file with the identity policy."`
	Group            []string `placeholder:"NAME" help:"Group to join. Can be repeated."`
	CreateBuckets    bool     `help:"Allow creating buckets."`
	EnableObjectLock bool     `help:"Allow enabling object lock on buckets."`
}

// Run creates a user or a role.
func (c userCreateCmd) Run(a *app) error {
	return a.createIdentity(c.id(), c.Policy, peopleapi.IdentityChange{AddGroups: c.Group,
		CreateBuckets: &c.CreateBuckets, EnableObjectLock: &c.EnableObjectLock})
}

type groupCreateCmd struct {
	identityArg
	Policy string `placeholder:"FILE" help:"JSON file with the identity policy."`
	Scope  string `placeholder:"SCOPE" help:"Admin API scope of members who sign in: read, keys or admin."`
}

// Run creates a group.
func (c groupCreateCmd) Run(a *app) error {
	var in peopleapi.IdentityChange
	if c.Scope != "" {
		in.Scope = &c.Scope
	}
	return a.createIdentity(c.id(), c.Policy, in)
}

func (a *app) createIdentity(id, policyFile string, in peopleapi.IdentityChange) error {
	document, err := readIdentityPolicy(policyFile)
	if err != nil {
		return err
	}
	in.Policy = &document
	return callAndPrint(a, admin.CreateIdentity, peopleapi.CreateIdentityRequest{ID: id, IdentityChange: in},
		func(i peopleapi.Identity) { a.printf("created %s\n", i.ID) })
}

// updateIdentity applies a change, and prints the identity's ID followed by outcome.
func (a *app) updateIdentity(id string, in peopleapi.IdentityChange, outcome string) error {
	return callAndPrint(a, admin.UpdateIdentity.For(id), in,
		func(i peopleapi.Identity) { a.printf("%s %s\n", i.ID, outcome) })
}

type identityInfoCmd struct{ identityArg }

// Run shows a user, group or role.
func (c identityInfoCmd) Run(a *app) error {
	return callAndPrint(a, admin.GetIdentity.For(c.id()), nil, func(i peopleapi.Identity) {
		show := func(applies bool, label, value string) {
			if applies {
				a.printf("%-15s %s\n", label, escapeTerminalLine(value))
			}
		}
		show(true, "id", i.ID)
		show(true, "created", formatTime(i.Created))
		show(i.Disabled, "status", "disabled")
		show(i.Policy != "", "policy", "see granary policy show "+i.ID)
		show(i.Scope != "", "scope", i.Scope)
		show(i.CreateBuckets, "create buckets", "yes")
		show(i.EnableObjectLock, "object lock", "can enable")
		show(len(i.Groups) > 0, "groups", joinOrDash(i.Groups))
		show(len(i.ClaimedGroups) > 0, "from sign-in", joinOrDash(i.ClaimedGroups))
		show(i.QuotaBytes > 0, "quota", formatSize(i.QuotaBytes)+" for buckets other than places")
		for _, p := range i.Places {
			show(true, "place", formatPlace(p))
		}
		show(i.Password, "password", "set")
		show(!i.InvitedUntil.IsZero(), "invited until", formatTime(i.InvitedUntil))
		show(!i.SignedIn.IsZero(), "signed in", formatTime(i.SignedIn))
		show(len(i.Keys) > 0, "keys and links", joinOrDash(i.Keys))
		show(len(i.Members) > 0, "members", joinOrDash(i.Members))
		for _, rule := range i.Trust {
			show(true, "trust", formatTrustRule(rule))
		}
	})
}

// formatTrustRule returns the flags of granary trust that describe a rule.
func formatTrustRule(rule peopleapi.TrustRule) string {
	if rule.Key != "" {
		return "--key " + shellQuoteIfNeeded(rule.Key)
	}
	text := "--provider " + shellQuoteIfNeeded(rule.Provider)
	for _, name := range slices.Sorted(maps.Keys(rule.Claims)) {
		text += " --claim " + shellQuoteIfNeeded(name+"="+rule.Claims[name])
	}
	return text
}

type userDisableCmd struct{ identityArg }

// Run disables a user.
func (c userDisableCmd) Run(a *app) error {
	return a.updateIdentity(c.id(), peopleapi.IdentityChange{Disabled: new(true)},
		"is disabled; all nodes refuse its keys, sessions and share links within 10 seconds")
}

type userEnableCmd struct{ identityArg }

// Run enables a user.
func (c userEnableCmd) Run(a *app) error {
	return a.updateIdentity(c.id(), peopleapi.IdentityChange{Disabled: new(false)}, "is enabled")
}

type signOutCmd struct{ identityArg }

// Run ends the sessions of a user or role.
func (c signOutCmd) Run(a *app) error {
	return callAndPrintSuccess(a, admin.SignOutIdentity.For(c.id()), nil, "ended the sessions of %s\n", c.id())
}

type identityDeleteCmd struct{ identityArg }

// Run deletes a user, group or role.
func (c identityDeleteCmd) Run(a *app) error {
	// A failed lookup must not prevent the deletion, which also completes one that was interrupted.
	var before peopleapi.Identity
	_ = callAdmin(a, admin.GetIdentity.For(c.id()), nil, &before)
	kept := ""
	for _, p := range before.Places {
		kept += "the bucket " + p.Bucket + " and its files are kept\n"
	}
	return callAndPrintSuccess(a, admin.DeleteIdentity.For(c.id()), nil, "deleted %s\n%s", c.id(), kept)
}

type groupAddCmd struct {
	Group  string `arg:"" help:"Group name."`
	Member string `arg:"" help:"user/NAME, role/NAME, or an access key ID or name."`
}

// Run adds a member to a group.
func (c groupAddCmd) Run(a *app) error {
	return a.updateIdentity(c.Member, peopleapi.IdentityChange{AddGroups: []string{c.Group}}, "is in group "+c.Group)
}

type groupRemoveCmd groupAddCmd

// Run removes a member from a group.
func (c groupRemoveCmd) Run(a *app) error {
	return a.updateIdentity(c.Member, peopleapi.IdentityChange{RemoveGroups: []string{c.Group}}, "left group "+c.Group)
}

type identityPolicyCmd struct {
	Show   identityPolicyShowCmd   `cmd:"" help:"Show an identity policy."`
	Set    identityPolicySetCmd    `cmd:"" help:"Replace an identity policy."`
	Delete identityPolicyDeleteCmd `cmd:"" help:"Delete an identity policy."`
}

type identityPolicyShowCmd struct {
	Who string `arg:"" help:"user/NAME, group/NAME, role/NAME, or an access key ID or name."`
}

// Run prints an identity policy.
func (c identityPolicyShowCmd) Run(a *app) error {
	return callAndPrint(a, admin.GetIdentity.For(c.Who), nil, func(i peopleapi.Identity) {
		for line := range strings.Lines(cmp.Or(i.Policy, i.ID+" has no identity policy")) {
			a.printf("%s\n", escapeTerminalLine(strings.ReplaceAll(strings.TrimRight(line, "\r\n"), "\t", "  ")))
		}
	})
}

type identityPolicySetCmd struct {
	Who  string `arg:"" help:"user/NAME, group/NAME, role/NAME, or an access key ID or name."`
	File string `arg:"" help:"JSON file with the policy."`
}

// Run replaces an identity policy.
func (c identityPolicySetCmd) Run(a *app) error {
	document, err := readIdentityPolicy(cmp.Or(c.File, os.DevNull)) // an empty name must not delete the policy
	if err != nil {
		return err
	}
	return a.updateIdentity(c.Who, peopleapi.IdentityChange{Policy: &document}, "has the new policy")
}

type identityPolicyDeleteCmd identityPolicyShowCmd

// Run deletes an identity policy.
func (c identityPolicyDeleteCmd) Run(a *app) error {
	return a.updateIdentity(c.Who, peopleapi.IdentityChange{Policy: new("")}, "has no identity policy")
}

type trustCmd struct {
	Add    trustAddCmd    `cmd:"" help:"Trust a key, a user, or the tokens of a provider with certain claims."`
	Remove trustRemoveCmd `cmd:"" help:"Remove a trust rule, which ends its sessions."`
}

type trustAddCmd struct {
	Who      string   `arg:"" help:"user/NAME, group/NAME or role/NAME."`
	Provider string   `placeholder:"NAME" help:"Identity provider."`
	Claim    []string `sep:"none" placeholder:"NAME=VALUE" help:"Required claim. Can be repeated."`
	Key      string   `placeholder:"KEY" help:"Access key or user/NAME that may assume the role."`
}

func (c trustAddCmd) parseRule() ([]peopleapi.TrustRule, error) {
	if forKey := c.Key != ""; forKey == (c.Provider != "") || forKey == (len(c.Claim) > 0) {
		return nil, usageError{errors.New("give either --key, or --provider and --claim")}
	}
	rule := peopleapi.TrustRule{Provider: c.Provider, Key: c.Key, Claims: map[string]string{}}
	for _, claim := range c.Claim {
		name, value, ok := strings.Cut(claim, "=")
		if _, repeated := rule.Claims[name]; !ok || repeated {
			return nil, usageError{fmt.Errorf("--claim %q: want NAME=VALUE, with each name at most once", claim)}
		}
		rule.Claims[name] = value
	}
	return []peopleapi.TrustRule{rule}, nil
}

// Run adds a trust rule.
func (c trustAddCmd) Run(a *app) error {
	rules, err := c.parseRule()
	if err != nil {
		return err
	}
	return a.updateIdentity(c.Who, peopleapi.IdentityChange{AddTrust: rules}, "has the trust rule")
}

type trustRemoveCmd trustAddCmd

// Run removes a trust rule.
func (c trustRemoveCmd) Run(a *app) error {
	rules, err := trustAddCmd(c).parseRule()
	if err != nil {
		return err
	}
	return a.updateIdentity(c.Who, peopleapi.IdentityChange{RemoveTrust: rules}, "no longer has the trust rule")
}

type endSessionsCmd struct {
	Yes bool `help:"End the sessions instead of only counting the identities."`
}

// Run gives every user, role and share link a new secret.
func (c endSessionsCmd) Run(a *app) error {
	var all []peopleapi.Identity
	for _, kind := range [...]string{"user", "role", "link"} {
		var list []peopleapi.Identity
		if err := callAdmin(a, admin.ListIdentities, peopleapi.IdentityQuery{Kind: kind}, &list); err != nil {
			return err
		}
		all = append(all, list...)
	}
	for i := 0; i < len(all) && c.Yes; i++ {
		if err := callAdmin(a, admin.SignOutIdentity.For(all[i].ID), nil, nil); err != nil {
			return fmt.Errorf("%s: %w\n%d of %d are done; run the command again", all[i].ID, err, i, len(all))
		}
	}
	return a.printResult(map[string]any{"identities": len(all), "applied": c.Yes}, func() {
		if c.Yes {
			a.printf("Gave %d users, roles and share links a new secret. The sessions of access keys that belong to "+
				"no user end with granary key rotate.\n", len(all))
		} else {
			a.printf("This would sign out %d users, roles and share links, and change the URL of each link. Add "+
				"--yes to do it.\n", len(all))
		}
	})
}
