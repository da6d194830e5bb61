package check

import (
	"fmt"
	"time"
)

// CredentialHistory records the use and the revocation of one credential whose rows all nodes had at its start.
type CredentialHistory struct {
	Name string // describes the credential and its revocation
	// RevocationBegan and RevocationAcked are virtual times. Zero means that it has not happened.
	RevocationBegan, RevocationAcked time.Duration
	Uses                             []CredentialUse
}

// CredentialUse is one request, or one step of a running request.
type CredentialUse struct {
	Node       int
	Start, End time.Duration
	// Forbidden is set if the credential's principal or limit never allowed the request.
	Forbidden bool
	// Succeeded and Denied are both false if the node did not answer, or was unavailable.
	Succeeded, Denied bool
	// MustAnswer is set if the cluster was healthy.
	MustAnswer bool
	// UnnoticedPause is the time for which the node's virtual machine had been paused without the node knowing of it.
	// It delays revocations on that node.
	UnnoticedPause time.Duration
}

// SignIn is a successful sign-in.
type SignIn struct{ Subject, User string }

// Credentials checks that nothing succeeds more than delay after an acknowledged revocation, that a credential
// never exceeds its principal or its limit, and that it works at every available node until it is revoked.
func Credentials(h *CredentialHistory, delay time.Duration) (found []Violation) {
	for i, u := range h.Uses {
		report := func(kind ViolationKind, text string) {
			found = append(found, Violation{
				Kind: kind,
				Key:  h.Name,
				Op:   i,
				By:   -1,
				Text: fmt.Sprintf("at %v on node %d, %s", u.Start, u.Node, text),
			})
		}
		valid := !u.Forbidden && (h.RevocationBegan == 0 || u.End < h.RevocationBegan)
		switch {
		case u.Succeeded && u.Forbidden:
			report(ExcessiveAccess, "a request beyond the rights of the credential succeeded")
		case u.Succeeded && h.RevocationAcked != 0 && u.Start > h.RevocationAcked+delay+u.UnnoticedPause:
			report(LateRevocation,
				fmt.Sprintf("a request succeeded %v after the revocation", u.Start-h.RevocationAcked))
		case valid && !u.Succeeded && (u.Denied || u.MustAnswer):
			report(ValidCredentialRefused, "a valid credential did not work")
		}
	}
	return found
}

// UniqueUserNames checks that no two subjects have signed in as the same user.
func UniqueUserNames(all []SignIn) (found []Violation) {
	first := map[string]string{}
	for i, s := range all {
		if other, ok := first[s.User]; ok && other != s.Subject {
			found = append(found, Violation{
				Kind: SharedUserName,
				Key:  s.User,
				Op:   i,
				By:   -1,
				Text: fmt.Sprintf("both %s and %s signed in under this name", other, s.Subject),
			})
		} else {
			first[s.User] = s.Subject
		}
	}
	return found
}

// The kinds of violation that concern identities.
const (
	LateRevocation         ViolationKind = "late revocation"
	ExcessiveAccess        ViolationKind = "excessive access"
	ValidCredentialRefused ViolationKind = "valid credential refused"
	SharedUserName         ViolationKind = "shared user name"
	UsedTwice              ViolationKind = "single-use secret used twice"
)
