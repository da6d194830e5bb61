package generator

import (
	"fmt"

	"granary/sim/model"
)

// GuestPrefixes are the key prefixes on which guests get access. No object is ever stored under them.
var GuestPrefixes = []string{"guests/a/", "guests/a/sub/", "guests/b/"}

// inviteGuests creates the guests of the lane's bucket, unless an earlier step has.
func (l *lane) inviteGuests() {
	b := l.bucket
	if len(b.guests) > 0 {
		return
	}
	for i := range 1 + l.IntN(3) {
		b.guests = append(b.guests, fmt.Sprint(pick(l.generator, "", "user/"), b.name, "-guest", i))
		l.createGuest(b.guests[i])
	}
}

func (l *lane) guest() string  { return pick(l.generator, l.bucket.guests...) }
func (l *lane) prefix() string { return pick(l.generator, GuestPrefixes...) }

func isUser(guest string) bool { return model.GuestEntry(guest).Section == model.Users }

func (l *lane) createGuest(guest string) {
	if isUser(guest) {
		l.emit(Step{Kind: model.CreateUser, Access: model.Access{Guest: guest}})
	}
	l.emit(Step{Kind: model.ImportKey, Access: model.Access{Guest: guest}})
}

// replaceGuest deletes a guest while it is granted access, and usually creates another with the same name.
func replaceGuest(l *lane) {
	l.inviteGuests()
	guest := l.guest()
	deletion := Step{Kind: model.DeleteKey, Access: model.Access{Guest: guest}}
	if isUser(guest) {
		deletion.Kind = model.DeleteUser
	}

	// The change of another setting makes the grant wait, so that it may take effect before or after the deletion.
	l.changeGrant(guest)
	changeOtherSetting(l)
	l.race(func(l *lane) { l.emit(Step{Kind: model.Allow, Access: model.Access{Add: l.drawGrant(guest)}}) })
	l.race(func(l *lane) { l.emit(deletion) })
	if !l.oneIn(6) {
		l.createGuest(guest)
	}
}

// changeAccess adds one change, or two that race.
func changeAccess(l *lane) {
	l.inviteGuests()
	grant := func(l *lane) { l.changeGrant(l.guest()) }
	changes := []action{grant, grant, grant, grant, grant, changePublic, changePublic, replacePolicy, changeBlock}
	pick(l.generator, changes...)(l)
	if l.oneIn(2) {
		l.race(pick(l.generator, changes...))
	}
}

// changeGrant allows or denies a guest the bucket, a prefix, or the deletion of versions.
func (l *lane) changeGrant(guest string) {
	if l.oneIn(3) {
		l.addOrRemove(model.Deny, model.Allow, model.Entry{Section: model.Bans, Guest: guest})
	} else {
		l.addOrRemove(model.Allow, model.Deny, l.drawGrant(guest)...)
	}
}

func (l *lane) drawGrant(guest string) (entries []model.Entry) {
	e := model.Entry{Section: model.Grants, Guest: guest}
	if !l.oneIn(3) {
		e.Section, e.Name = model.PrefixGrants, l.prefix()
	}
	for _, e.Action = range pick(l.generator, []model.Action{model.Read}, []model.Action{model.Write},
		[]model.Action{model.Read, model.Write}) {
		entries = append(entries, e)
	}
	return entries
}

func (l *lane) addOrRemove(add, remove model.Kind, entries ...model.Entry) {
	if l.oneIn(3) {
		l.emit(Step{Kind: remove, Access: model.Access{Remove: entries}})
	} else {
		l.emit(Step{Kind: add, Access: model.Access{Add: entries}})
	}
}

// replaceSection sets a section to some of the entries, with one of the kinds of request.
func (l *lane) replaceSection(entries []model.Entry, kinds ...model.Kind) {
	s := Step{Kind: pick(l.generator, kinds...)}
	for _, e := range entries {
		if l.oneIn(2) {
			s.Access.Add = append(s.Access.Add, e)
		}
	}
	l.emit(s)
}

func changePublic(l *lane) {
	if l.oneIn(6) {
		l.emit(Step{Kind: model.MakePrivate})
		return
	}
	l.addOrRemove(model.MakePublic, model.MakePrivate, model.Entry{
		Section: model.PublicPrefixes,
		Name:    pick(l.generator, "", l.prefix(), l.prefix()),
		Value:   pick(l.generator, "", "list"),
	})
}

func replacePolicy(l *lane) {
	var statements []model.Entry
	for _, action := range []model.Action{model.Read, model.Write, model.DeleteVersion} {
		statements = append(statements, model.Entry{
			Section: model.Statements,
			Action:  action,
			Name:    l.prefix(),
			Guest:   pick(l.generator, "", l.guest(), l.guest()),
			Value:   pick(l.generator, "Allow", "Deny"),
		})
	}
	l.replaceSection(statements, model.PutPolicy, model.SetPolicy)
}

func changeBlock(l *lane) {
	l.replaceSection([]model.Entry{{Section: model.PublicBlock, Name: model.BlockPublicPolicy},
		{Section: model.PublicBlock, Name: model.RestrictPublicBuckets}},
		model.PutPublicAccessBlock, model.SetPublicAccessBlock)
}

func probe(l *lane) {
	l.inviteGuests()
	for range 3 {
		l.emit(Step{
			Kind: model.Probe,
			Access: model.Access{
				Guest:  pick(l.generator, "", l.guest(), l.guest()),
				Action: pick(l.generator, model.Read, model.Write, model.List, model.DeleteVersion),
				Prefix: l.prefix(),
			},
		})
	}
}

// changeOtherSettings adds two racing requests for the settings that affect neither objects nor access.
func changeOtherSettings(l *lane) {
	changeOtherSetting(l)
	l.race(changeOtherSetting)
}

func changeOtherSetting(l *lane) {
	name, value := pick(l.generator, "a", "b", "c"), fmt.Sprint(len(l.steps)+1)
	tag := model.Entry{Section: model.BucketTags, Name: name, Value: value}
	rule := model.Entry{Section: model.CORS, Name: "https://" + name + ".example.org", Value: value}
	site := model.Entry{Section: model.Website, Value: "index" + value}

	switch l.IntN(12) {
	case 0, 1, 2:
		l.addOrRemove(model.ChangeTags, model.ChangeTags, tag)
	case 3, 4:
		l.addOrRemove(model.PutCORSRule, model.RemoveCORSOrigin, rule)
	case 5:
		l.replaceSection([]model.Entry{tag}, model.PutBucketTagging)
	case 6:
		l.replaceSection([]model.Entry{rule}, model.PutCORS, model.SetCORS)
	case 7:
		l.emit(pick(l.generator, Step{Kind: model.DisableWebsite},
			Step{Kind: model.SetWebsite, Access: model.Access{Add: []model.Entry{site}}}))
	case 8:
		l.replaceSection([]model.Entry{site}, model.PutWebsite)
	case 9:
		// This number of bytes is never reached.
		l.replaceSection([]model.Entry{{Section: model.Quota, Value: value + "000000000000"}}, model.SetQuota)
	case 10:
		l.replaceSection([]model.Entry{{Section: model.Encryption}}, model.SetEncryption)
	default:
		l.emit(Step{Kind: model.GetConfig})
	}
}
