package generator

import "granary/sim/model"

// CreatePlace is the kind of step that creates a user and their place, and gives the owner key all permissions on it.
const CreatePlace model.Kind = "CreatePlace"

// placeActions are the actions of every lane in a place.
var placeActions = []action{deleteByKey, move, restore, restore, changeTrash}

// setUpPlace adds the steps that create a place. Access keys can change its settings only while it has no trash.
func (g *generator) setUpPlace(b *bucket) {
	add := func(kind model.Kind, s model.Settings) {
		g.add(Step{Lane: SetupLane, Kind: kind, Bucket: b.name, Settings: s, Retries: 3})
	}
	g.add(Step{Lane: SetupLane, Kind: CreatePlace, Bucket: b.name, Retries: 3, AwaitsTrash: g.oneIn(8)})
	if b.locks {
		add(model.PutObjectLock, model.Settings{ObjectLock: model.ObjectLock{Enabled: true}})
	}
	if !g.oneIn(3) {
		return
	}

	add(model.SetTrash, model.Settings{})
	add(model.PutLifecycle, model.Settings{Lifecycle: g.drawRules()})
	if g.oneIn(2) {
		add(model.PutVersioning, model.Settings{Versioning: model.Suspended})
	} else {
		add(model.SetTrash, model.Settings{Trash: true})
	}
}

// restore restores a version, often after it has deleted or replaced the file.
func restore(l *lane) {
	s := Step{
		Kind:    model.RestoreFromTrash,
		Key:     l.key(),
		Version: l.drawVersion(),
		Match:   pick(l.generator, 0, 0, IfAbsent),
	}
	if l.oneIn(2) {
		l.emit(Step{Kind: pick(l.generator, model.DeleteObject, model.PutObject), Key: s.Key, Size: l.drawSize()})
		s.Version = 2
	}
	l.emit(s)
}

// changeTrash empties, enables or disables the trash, or reads whether the place has one.
func changeTrash(l *lane) {
	if l.oneIn(2) {
		l.emit(Step{Kind: model.EmptyTrash})
	} else {
		l.changeSetting(model.SetTrash, model.GetVersioning, model.Settings{Trash: !l.oneIn(3)})
	}
}
