package peoplecmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/peopleapi"
	"granary/core/s3/policy"
	"granary/core/store/identity"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/textfile"
)

// User holds the subcommands of granary user.
type User struct {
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

// Group holds the subcommands of granary group.
type Group struct {
	List   identityListCmd   `cmd:"" help:"List groups."`
	Create groupCreateCmd    `cmd:"" help:"Create a group."`
	Info   identityInfoCmd   `cmd:"" help:"Show a group's members and trust rules."`
	Add    groupAddCmd       `cmd:"" help:"Add a user, role or access key to a group."`
	Remove groupRemoveCmd    `cmd:"" help:"Remove a member from a group."`
	Delete identityDeleteCmd `cmd:"" help:"Delete a group and its grants."`
}

// Role holds the subcommands of granary role.
type Role struct {
	List    identityListCmd   `cmd:"" help:"List roles."`
	Create  userCreateCmd     `cmd:"" help:"Create a role."`
	Info    identityInfoCmd   `cmd:"" help:"Show a role's groups and trust rules."`
	SignOut signOutCmd        `cmd:"" help:"End all sessions of a role."`
	Delete  identityDeleteCmd `cmd:"" help:"Delete a role and its grants."`
}

// ProvideKind passes the kind of identity to the subcommands that users, groups and roles share.
func (User) ProvideKind() (identity.Kind, error) { return identity.KindUser, nil }

// ProvideKind is like User.ProvideKind.
func (Group) ProvideKind() (identity.Kind, error) { return identity.KindGroup, nil }

// ProvideKind is like User.ProvideKind.
func (Role) ProvideKind() (identity.Kind, error) { return identity.KindRole, nil }

// identityArg is the argument that names a user, group or role.
type identityArg struct {
	Name string `arg:"" help:"Name."`
}

func (a identityArg) id(kind identity.Kind) string {
	return string(kind.ID(strings.TrimPrefix(a.Name, kind.String()+"/")))
}

// ReadIdentityPolicy reads and validates a policy file. An empty name yields an empty policy.
func ReadIdentityPolicy(file string) (string, error) {
	if file == "" {
		return "", nil
	}
	text, err := textfile.Read(file, textfile.DocumentMax)
	if err != nil {
		return "", app.UsageError(err)
	}
	if _, err := policy.ParseIdentity(string(text)); err != nil {
		return "", app.ConfigError(fmt.Errorf("file %s: %w", file, err))
	}
	return policy.Compact(string(text)), nil
}

type identityListCmd struct{}

// Run lists the users, groups or roles.
func (identityListCmd) Run(a *app.App, k identity.Kind) error {
	kind := k.String()
	return app.CallAndPrint(a, admin.ListIdentities, peopleapi.IdentityQuery{Kind: kind},
		func(list []peopleapi.Identity) {
			t := a.NewTable(strings.ToUpper(kind), "CREATED", "POLICY", "GROUPS", "TRUST RULES", "NOTE")
			for _, i := range list {
				note := "-"
				if i.Disabled {
					note = "disabled"
				} else if i.Scope != "" {
					note = "scope " + i.Scope
				} else if time.Now().Before(i.InvitedUntil) {
					note = "invited"
				}
				t.AddRow(identity.KeyID(i.ID).Name(), display.Time(i.Created), display.YesNo(i.Policy != ""),
					display.JoinOrDash(slices.Concat(i.Groups, i.ClaimedGroups)), len(i.Trust), note)
			}
			t.Flush("no " + kind + "s; create one with granary " + kind + " create NAME")
		})
}

type userCreateCmd struct {
	identityArg
	Policy           string   `placeholder:"FILE" help:"JSON file with the identity policy."`
	Group            []string `placeholder:"NAME" help:"Group to join. Can be repeated."`
	CreateBuckets    bool     `help:"Allow creating buckets."`
	EnableObjectLock bool     `help:"Allow enabling object lock on buckets."`
	ReuseName        bool     `help:"Take a deleted name, with what policies give that name."`
}

// Run creates a user or a role.
func (c userCreateCmd) Run(a *app.App, kind identity.Kind) error {
	return createIdentity(a, c.id(kind), c.Policy, c.ReuseName, peopleapi.IdentityChange{
		AddGroups:        c.Group,
		CreateBuckets:    &c.CreateBuckets,
		EnableObjectLock: &c.EnableObjectLock,
	})
}

type groupCreateCmd struct {
	identityArg
	Policy string `placeholder:"FILE" help:"JSON file with the identity policy."`
	Scope  string `placeholder:"SCOPE" help:"Admin API scope of members who sign in: read, keys or admin."`

	ReuseName bool `help:"Take a deleted name, with what policies give that name."`
}

// Run creates a group.
func (c groupCreateCmd) Run(a *app.App, kind identity.Kind) error {
	var in peopleapi.IdentityChange
	if c.Scope != "" {
		in.Scope = &c.Scope
	}
	return createIdentity(a, c.id(kind), c.Policy, c.ReuseName, in)
}

func createIdentity(a *app.App, id, policyFile string, reuseName bool, in peopleapi.IdentityChange) error {
	document, err := ReadIdentityPolicy(policyFile)
	if err != nil {
		return err
	}
	in.Policy = &document
	request := peopleapi.CreateIdentityRequest{ID: id, ReuseName: reuseName, IdentityChange: in}
	return app.CallAndPrint(a, admin.CreateIdentity, request,
		func(i peopleapi.Identity) { a.Printf("created %s\n", i.ID) })
}

// updateIdentity applies a change, and prints the identity's ID followed by outcome.
func updateIdentity(a *app.App, id string, in peopleapi.IdentityChange, outcome string) error {
	return app.CallAndPrint(a, admin.UpdateIdentity.For(id), in,
		func(i peopleapi.Identity) { a.Printf("%s %s\n", i.ID, outcome) })
}

type identityInfoCmd struct{ identityArg }

// Run shows a user, group or role.
func (c identityInfoCmd) Run(a *app.App, kind identity.Kind) error {
	return app.CallAndPrint(a, admin.GetIdentity.For(c.id(kind)), nil, func(i peopleapi.Identity) {
		show := func(applies bool, label, value string) {
			if applies {
				a.Printf("%-15s %s\n", label, app.EscapeTerminalLine(value))
			}
		}

		show(true, "id", i.ID)
		show(true, "created", display.Time(i.Created))
		show(i.Disabled, "status", "disabled")
		show(i.Policy != "", "policy", "see granary policy show "+i.ID)
		show(i.Scope != "", "scope", i.Scope)
		show(i.CreateBuckets, "create buckets", "yes")
		show(i.EnableObjectLock, "object lock", "can enable")
		show(len(i.Groups) > 0, "groups", display.JoinOrDash(i.Groups))
		show(len(i.ClaimedGroups) > 0, "from sign-in", display.JoinOrDash(i.ClaimedGroups))
		show(i.QuotaBytes > 0, "quota", display.Size(i.QuotaBytes)+" for buckets other than places")
		for _, p := range i.Places {
			show(true, "place", formatPlace(p))
		}

		show(i.Password, "password", "set")
		show(!i.InvitedUntil.IsZero(), "invited until", display.Time(i.InvitedUntil))
		show(!i.SignedIn.IsZero(), "signed in", display.Time(i.SignedIn))
		show(len(i.Keys) > 0, "keys and links", display.JoinOrDash(i.Keys))
		show(len(i.Tokens) > 0, "admin tokens", display.JoinOrDash(i.Tokens))
		show(len(i.Members) > 0, "members", display.JoinOrDash(i.Members))
		for _, rule := range i.Trust {
			show(true, "trust", FormatTrustRule(rule))
		}
	})
}

// FormatTrustRule returns the flags of granary trust that describe a rule.
func FormatTrustRule(rule peopleapi.TrustRule) string {
	if rule.Key != "" {
		return "--key " + display.ShellQuoteIfNeeded(rule.Key)
	}
	text := "--provider " + display.ShellQuoteIfNeeded(rule.Provider)
	for _, name := range slices.Sorted(maps.Keys(rule.Claims)) {
		text += " --claim " + display.ShellQuoteIfNeeded(name+"="+rule.Claims[name])
	}
	return text
}

type userDisableCmd struct{ identityArg }

// Run disables a user.
func (c userDisableCmd) Run(a *app.App, kind identity.Kind) error {
	return updateIdentity(a, c.id(kind), peopleapi.IdentityChange{Disabled: new(true)},
		"is disabled; all nodes refuse its keys, sessions and share links within 10 seconds")
}

type userEnableCmd struct{ identityArg }

// Run enables a user.
func (c userEnableCmd) Run(a *app.App, kind identity.Kind) error {
	return updateIdentity(a, c.id(kind), peopleapi.IdentityChange{Disabled: new(false)}, "is enabled")
}

type signOutCmd struct{ identityArg }

// Run ends the sessions of a user or role, and lists the credentials that survive, which a thief may have created.
func (c signOutCmd) Run(a *app.App, kind identity.Kind) error {
	if err := app.Call(a, admin.SignOutIdentity.For(c.id(kind)), nil, nil); err != nil {
		return err
	}

	err := app.CallAndPrint(a, admin.GetIdentity.For(c.id(kind)), nil, func(i peopleapi.Identity) {
		a.Printf("ended the sessions of %s\n", i.ID)
		if len(i.Keys) > 0 {
			a.Printf("These access keys and share links were not revoked: %s\n", display.JoinOrDash(i.Keys))
		}
		if len(i.Tokens) > 0 {
			a.Printf("These admin tokens were not revoked: %s\nTo revoke one, run granary token delete NAME.\n",
				app.EscapeTerminalLine(display.JoinOrDash(i.Tokens)))
		}
		if kind == identity.KindUser {
			a.Printf("Other nodes accept the sessions for up to 10 seconds. If one was stolen, then review granary "+
				"user info %s.\n", identity.KeyID(i.ID).Name())
		}
	})
	if err != nil {
		return fmt.Errorf("ended the sessions of %s, but cannot list its keys and tokens: %w", c.id(kind), err)
	}
	return nil
}

type identityDeleteCmd struct{ identityArg }

// Run deletes a user, group or role.
func (c identityDeleteCmd) Run(a *app.App, kind identity.Kind) error {
	// A failed lookup must not prevent the deletion, which also completes one that was interrupted.
	var before peopleapi.Identity
	_ = app.Call(a, admin.GetIdentity.For(c.id(kind)), nil, &before)
	kept := ""
	for _, p := range before.Places {
		kept += "the bucket " + p.Bucket + " and its files are kept\n"
	}
	return app.CallAndPrintSuccess(a, admin.DeleteIdentity.For(c.id(kind)), nil, "deleted %s\n%s", c.id(kind), kept)
}

type groupAddCmd struct {
	Group  string `arg:"" help:"Group name."`
	Member string `arg:"" help:"user/NAME, role/NAME, or an access key ID or name."`
}

// Run adds a member to a group.
func (c groupAddCmd) Run(a *app.App) error {
	return updateIdentity(a, c.Member, peopleapi.IdentityChange{AddGroups: []string{c.Group}}, "is in group "+c.Group)
}

type groupRemoveCmd groupAddCmd

// Run removes a member from a group.
func (c groupRemoveCmd) Run(a *app.App) error {
	return updateIdentity(a, c.Member, peopleapi.IdentityChange{RemoveGroups: []string{c.Group}}, "left group "+c.Group)
}

// Policy holds the subcommands of granary policy.
type Policy struct {
	Show   identityPolicyShowCmd   `cmd:"" help:"Show an identity policy."`
	Set    identityPolicySetCmd    `cmd:"" help:"Replace an identity policy."`
	Delete identityPolicyDeleteCmd `cmd:"" help:"Delete an identity policy."`
}

type identityPolicyShowCmd struct {
	Who string `arg:"" help:"user/NAME, group/NAME, role/NAME, or an access key ID or name."`
}

// Run prints an identity policy.
func (c identityPolicyShowCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.GetIdentity.For(c.Who), nil, func(i peopleapi.Identity) {
		for line := range strings.Lines(cmp.Or(i.Policy, i.ID+" has no identity policy")) {
			a.Printf("%s\n", app.EscapeTerminalLine(strings.ReplaceAll(strings.TrimRight(line, "\r\n"), "\t", "  ")))
		}
	})
}

type identityPolicySetCmd struct {
	Who  string `arg:"" help:"user/NAME, group/NAME, role/NAME, or an access key ID or name."`
	File string `arg:"" help:"JSON file with the policy."`
}

// Run replaces an identity policy.
func (c identityPolicySetCmd) Run(a *app.App) error {
	document, err := ReadIdentityPolicy(cmp.Or(c.File, os.DevNull)) // an empty name must not delete the policy
	if err != nil {
		return err
	}
	return updateIdentity(a, c.Who, peopleapi.IdentityChange{Policy: &document}, "has the new policy")
}

type identityPolicyDeleteCmd identityPolicyShowCmd

// Run deletes an identity policy.
func (c identityPolicyDeleteCmd) Run(a *app.App) error {
	return updateIdentity(a, c.Who, peopleapi.IdentityChange{Policy: new("")}, "has no identity policy")
}

// Trust holds the subcommands of granary trust.
type Trust struct {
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
		return nil, app.UsageError(errors.New("give either --key, or --provider and --claim"))
	}
	rule := peopleapi.TrustRule{Provider: c.Provider, Key: c.Key, Claims: map[string]string{}}
	for _, claim := range c.Claim {
		name, value, ok := strings.Cut(claim, "=")
		if _, repeated := rule.Claims[name]; !ok || repeated {
			return nil, app.UsageError(fmt.Errorf("--claim %q: want NAME=VALUE, with each name at most once", claim))
		}
		rule.Claims[name] = value
	}
	return []peopleapi.TrustRule{rule}, nil
}

// Run adds a trust rule.
func (c trustAddCmd) Run(a *app.App) error {
	rules, err := c.parseRule()
	if err != nil {
		return err
	}
	return updateIdentity(a, c.Who, peopleapi.IdentityChange{AddTrust: rules}, "has the trust rule")
}

type trustRemoveCmd trustAddCmd

// Run removes a trust rule.
func (c trustRemoveCmd) Run(a *app.App) error {
	rules, err := trustAddCmd(c).parseRule()
	if err != nil {
		return err
	}
	return updateIdentity(a, c.Who, peopleapi.IdentityChange{RemoveTrust: rules}, "no longer has the trust rule")
}

// EndSessions is the command granary access end-sessions.
type EndSessions struct {
	Yes bool `help:"End the sessions instead of only counting the identities."`
}

// Run gives every user, role and share link a new secret.
func (s EndSessions) Run(a *app.App) error {
	var all []peopleapi.Identity
	for _, kind := range [...]string{"user", "role", "link"} {
		var list []peopleapi.Identity
		err := app.Call(a, admin.ListIdentities.AfterCatchUp(), peopleapi.IdentityQuery{Kind: kind}, &list)
		if err != nil {
			return err
		}
		all = append(all, list...)
	}

	for i := 0; i < len(all) && s.Yes; i++ {
		if err := app.Call(a, admin.SignOutIdentity.For(all[i].ID), nil, nil); err != nil {
			return fmt.Errorf("%s: %w\n%d of %d are done; run the command again", all[i].ID, err, i, len(all))
		}
	}

	return a.PrintResult(map[string]any{"identities": len(all), "applied": s.Yes}, func() {
		if s.Yes {
			a.Printf("Gave %d users, roles and share links a new secret. The sessions of access keys that belong to "+
				"no user end with granary key rotate.\n", len(all))
		} else {
			a.Printf("This would sign out %d users, roles and share links, and change the URL of each link. Add "+
				"--yes to do it.\n", len(all))
		}
	})
}
