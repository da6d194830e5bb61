package model

import (
	"cmp"
	"slices"
	"strings"
)

// Query reports whether a Config has an entry that matches.
type Query func(matches func(Entry) bool) bool

// Refusal returns the code with which a request for the Config of an existing bucket fails, if it does.
func (r *Request) Refusal(has Query) (code string) {
	switch a := &r.Access; r.Kind {
	case Probe:
		return a.authorize(has)
	case CreateUser:
		return codeIf(has(GuestEntry(a.Guest).is), GuestExists)
	case ImportKey:
		return codeIf(GuestEntry(a.Guest).Section == Users && !has(GuestEntry(a.Guest).is), NoSuchGuest)
	case DeleteKey, DeleteUser:
		return codeIf(!has(GuestEntry(a.Guest).is), NoSuchGuest)
	case SetPolicy, PutPolicy:
		return cmp.Or(r.checkPublicBlock(has), r.checkNames(has))
	}
	return cmp.Or(r.checkNames(has), r.checkPublicBlock(has))
}

func codeIf(refused bool, code string) string {
	if refused {
		return code
	}
	return ""
}

// checkNames requires that the guests and the rules that a request names exist.
func (r *Request) checkNames(has Query) (code string) {
	for _, named := range slices.Concat(r.Access.Add, r.Access.Remove) {
		removed := slices.Contains(r.Access.Remove, named)
		sameRule := func(e Entry) bool {
			return e.Section == named.Section && e.Guest == named.Guest && e.Name == named.Name
		}
		// A deleted guest gets nothing new, but what it has left behind can be revoked, or kept in a new policy.
		known := func(e Entry) bool {
			return e == GuestEntry(named.Guest) || (removed && e.Section != Bans && sameRule(e)) ||
				(named.Section == Statements && e.inPolicy() && e.Guest == named.Guest)
		}
		if removed && named.Section != Grants && named.Section != Bans {
			if !has(sameRule) {
				return NoSuchRule
			}
		} else if named.Guest != "" && !has(known) {
			return NoSuchGuest
		}
	}
	return ""
}

// checkPublicBlock refuses any edit of the policy that leaves it public, if the block forbids that.
func (r *Request) checkPublicBlock(has Query) (code string) {
	entries := slices.Concat(r.Access.Add, r.Access.Remove)
	editsPolicy := r.Kind == SetPolicy || r.Kind == PutPolicy || slices.ContainsFunc(entries, Entry.inPolicy)
	staysPublic := func(e Entry) bool { return e.isPublic() && !r.Removes(e) }
	blocks := func(e Entry) bool {
		return e.Section == PublicBlock && (e.Name == BlockPublicPolicy || r.Kind == MakePublic)
	}
	return codeIf(editsPolicy && has(blocks) && (slices.ContainsFunc(r.Access.Add, Entry.isPublic) || has(staysPublic)),
		PublicBlocked)
}

// authorize follows the section "Evaluation" of docs/reference/bucket-policies.md.
func (a *Access) authorize(has Query) (code string) {
	if a.Guest != "" && !(has(GuestEntry(a.Guest).is) && has(Entry{Section: Keys, Guest: a.Guest}.is)) {
		return NoSuchGuest
	}
	denies := func(e Entry) bool { return a.isCoveredBy(e) && e.Denies() }
	allows := func(e Entry) bool { return a.isCoveredBy(e) && !e.Denies() }
	switch {
	case has(denies):
		return AccessDenied
	case has(func(e Entry) bool { return allows(e) && e.Guest != "" }):
		return ""
	}
	return codeIf(!has(allows) || has(Entry{Section: PublicBlock, Name: RestrictPublicBuckets}.is), AccessDenied)
}

// isCoveredBy reports whether an entry allows or denies the probe.
func (a *Access) isCoveredBy(e Entry) bool {
	if (e.Guest != "" && e.Guest != a.Guest) || !strings.HasPrefix(a.Prefix, e.Name) {
		return false
	}
	switch e.Section {
	case Grants:
		return (e.Action == Read) == (a.Action == Read || a.Action == List)
	case PrefixGrants:
		return e.Action == a.Action || (e.Action == Read && a.Action == List)
	case PublicPrefixes:
		return a.Action == Read || (a.Action == List && e.Value == "list")
	case Bans:
		return a.Action == DeleteVersion
	}
	return e.Section == Statements && e.Action == a.Action
}
