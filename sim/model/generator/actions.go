package generator

import (
	"fmt"
	"time"

	"granary/sim/model"
)

// action adds one or a few steps to a lane.
type action func(*lane)

// feature is a group of actions that a lane uses or omits as a whole.
type feature struct {
	percent    int // of the lanes that use it
	needsLocks bool
	// notInPlaces is set if the model does not know the grants and the quota that a place starts with.
	notInPlaces bool
	actions     []action
}

var features = []feature{
	{percent: 100, actions: []action{put, put, get}},
	{percent: 25, actions: []action{insertItem, writeItemTwice, mergeItem, deleteItem, readItem}},
	{percent: 15, actions: []action{writeItemIf, writeItemIf, writeItemIf, insertItem}},
	{percent: 15, actions: []action{insertBatch, insertBatch, readBatch, deleteBatch}},
	{percent: 20, actions: []action{pollRange, pollRange, pollItem, writeItemTwice, writeItemTwice, mergeItem}},
	{percent: 60, actions: []action{deleteByKey}},
	{percent: 50, actions: []action{list, listVersions}},
	{percent: 50, actions: []action{getVersion, deleteVersion}},
	{percent: 50, actions: []action{putIf, putIf, deleteIf}},
	{percent: 40, actions: []action{tag, tag, getTags}},
	{percent: 30, actions: []action{copyObject}},
	{percent: 25, actions: []action{move}},
	{percent: 20, actions: []action{deleteBoth}},
	{percent: 30, actions: []action{upload, upload, changeUpload}},
	{percent: 15, actions: []action{copyUpload}},
	{percent: 15, actions: []action{putSlowly}},
	{percent: 80, needsLocks: true, actions: []action{lock, lock, deleteVersion}},
	{percent: 40, needsLocks: true, actions: []action{configureObjectLock}},
	{percent: 20, actions: []action{changeVersioning}},
	{percent: 5, actions: []action{changeLifecycle}},
	{percent: 15, actions: []action{replaceBucket}},
	{percent: 15, notInPlaces: true, actions: []action{changeAccess, changeAccess, replaceGuest, probe}},
	{percent: 8, notInPlaces: true, actions: []action{changeOtherSettings}},
}

// expiringPrefix begins the keys to which lifecycle rules apply.
const expiringPrefix = "tmp"

// inlineSizeMax is a size in bytes up to which the store keeps content with the metadata.
const inlineSizeMax = 200

func (l *lane) drawSize() int {
	switch {
	case l.blocks && !l.oneIn(4):
		return l.BlockSize/2 + l.IntN(2*l.BlockSize)
	case l.oneIn(30):
		return 0
	}
	return 16 + l.IntN(inlineSizeMax)
}

// drawRank selects one of the versions, ETags or uploads that have been seen, most often the latest.
func (l *lane) drawRank() int { return pick(l.generator, 1, 1, 1, 1, 2, 2, 3) }

func (l *lane) drawVersion() int {
	if l.oneIn(5) {
		return NullVersion
	}
	return l.drawRank()
}

// maybeVersion selects the current version, or in one case of three a version by its ID.
func (l *lane) maybeVersion() int {
	if l.oneIn(3) {
		return l.drawVersion()
	}
	return 0
}

func (l *lane) drawCondition() int { return pick(l.generator, IfAbsent, 1, 1, 1, 2) }

// drawTags returns no tags, or tags that identify the step and may match a lifecycle rule.
func (l *lane) drawTags(percent int) string {
	if l.IntN(100) >= percent {
		return ""
	}
	return fmt.Sprint(pick(l.generator, "", "kind=old&"), "step=", len(l.steps)+1)
}

func (l *lane) drawRetention() model.Lock {
	return model.Lock{
		Mode:  pick(l.generator, model.Governance, model.Compliance),
		Until: pick(l.generator, 10*time.Second, model.Day, 2*model.Day),
	}
}

// newObject returns a step that creates an object.
func (l *lane) newObject(kind model.Kind) Step {
	s := Step{Kind: kind, Key: l.key(), Size: l.drawSize(), Tags: l.drawTags(20)}
	if (l.bucket.locks && l.oneIn(4)) || l.oneIn(100) {
		s.Lock = pick(l.generator, l.drawRetention(), l.drawRetention(), model.Lock{Hold: true})
	}
	return s
}

func put(l *lane) { l.emit(l.newObject(model.PutObject)) }

func putIf(l *lane) {
	s := l.newObject(model.PutObject)
	s.Match = l.drawCondition()
	l.emit(s)
}

// racePair writes a key, changes it with two requests at once, and looks at the result. A lane that does nothing else
// soon covers all pairs.
func racePair(l *lane) {
	changes := []action{put, putIf, putIf, tag, tag, deleteByKey, deleteIf, deleteVersion, move}
	if l.bucket.locks {
		changes = append(changes, lock, lock)
	}
	l.oneKey = true
	put(l)
	pick(l.generator, changes...)(l)
	l.race(pick(l.generator, changes...))
	pick[action](l.generator, listVersions, listVersions, getVersion, getTags)(l)
}

// putSlowly starts an upload that lasts long enough for garbage to be collected, and may change a setting meanwhile.
func putSlowly(l *lane) {
	if !l.oneIn(3) {
		put(l)
		return
	}
	s := l.newObject(model.PutObject)
	s.Size, s.Stall = 3*l.BlockSize, time.Duration(l.Int64N(int64(l.Span+1)))
	l.emit(s)
	if l.bucket.locks {
		l.emit(Step{Kind: model.PutObjectLock, Settings: model.Settings{ObjectLock: l.drawObjectLock()}})
	} else if l.oneIn(2) {
		changeVersioning(l)
	}
}

func get(l *lane)          { l.emit(Step{Kind: model.GetObject, Key: l.key()}) }
func getVersion(l *lane)   { l.emit(Step{Kind: model.GetObject, Key: l.key(), Version: l.drawVersion()}) }
func getTags(l *lane)      { l.emit(Step{Kind: model.GetTagging, Key: l.key(), Version: l.maybeVersion()}) }
func list(l *lane)         { l.emit(Step{Kind: model.ListObjects, Key: l.key(), Page: l.IntN(2)}) }
func listVersions(l *lane) { l.emit(Step{Kind: model.ListVersions, Key: l.key(), Page: l.IntN(4)}) }
func deleteByKey(l *lane)  { l.emit(Step{Kind: model.DeleteObject, Key: l.key()}) }
func deleteIf(l *lane)     { l.emit(Step{Kind: model.DeleteObject, Key: l.key(), Match: l.drawRank()}) }

func deleteVersion(l *lane) {
	l.emit(Step{Kind: model.DeleteObject, Key: l.key(), Version: l.drawVersion(), Bypass: l.oneIn(3)})
}

func deleteBoth(l *lane) {
	key, other := l.keys()
	l.emit(Step{Kind: DeleteObjects, Key: key, Source: other, Version: l.maybeVersion(), Bypass: l.oneIn(3)})
}

func tag(l *lane) {
	l.emit(Step{Kind: model.PutTagging, Key: l.key(), Version: l.maybeVersion(), Tags: l.drawTags(80)})
}

func lock(l *lane) {
	s := Step{
		Kind:    model.PutRetention,
		Key:     l.key(),
		Version: l.maybeVersion(),
		Lock:    l.drawRetention(),
		Bypass:  l.oneIn(3),
	}
	if l.oneIn(3) {
		s.Kind = model.PutLegalHold
		s.Lock = model.Lock{Hold: l.oneIn(2)}
		s.Bypass = false
	}
	l.emit(s)
}

func copyObject(l *lane) {
	s := l.newObject(model.CopyObject)
	s.Size, s.Version = 0, l.maybeVersion()
	if s.Source, s.Key = l.keys(); s.Version != 0 && l.oneIn(2) {
		s.Key = s.Source // restores an old version
		s.Tags = l.drawTags(100)
	}
	if l.oneIn(4) {
		s.Match = l.drawCondition()
	}
	l.emit(s)
}

func move(l *lane) {
	s := Step{Kind: model.MoveObject, Match: pick(l.generator, 0, 0, 1, IfAbsent)}
	s.Source, s.Key = l.keys()
	l.emit(s)
}

// upload runs a multipart upload. Most have one part, because all others need 5 MiB on real nodes.
func upload(l *lane) {
	create := l.newObject(model.CreateUpload)
	create.Size = 0
	l.emit(create)

	parts := 1
	if l.oneIn(10) {
		parts = 2
	}
	for number := 1; number <= parts; number++ {
		s := l.newPart(create.Key, number)
		if number < parts && l.oneIn(4) {
			s.Kind = model.UploadPart
			s.Size = l.PartSizeMin
			s.Source = ""
			s.Version = 0
		}
		l.emit(s)
	}
	if !l.oneIn(6) {
		l.emit(Step{
			Kind:   model.CompleteUpload,
			Key:    create.Key,
			Upload: 1,
			Part:   parts,
			Match:  pick(l.generator, 0, 0, 0, l.drawCondition()),
		})
	}
}

// copyUpload completes an upload of two parts, and then copies and moves the object while other requests read it. Each
// copy has several block lists that no earlier request has stored.
func copyUpload(l *lane) {
	key, other := l.keys()
	l.emit(Step{Kind: model.CreateUpload, Key: key})
	for number := 1; number <= 2; number++ {
		l.emit(Step{Kind: model.UploadPart, Key: key, Upload: 1, Part: number, Size: l.PartSizeMin})
	}
	l.emit(Step{Kind: model.CompleteUpload, Key: key, Upload: 1, Part: 2})

	// A change of tags and a refused condition write the row back at any consistency level. They must read it while
	// the commit is on its way, which is in the second half of the copy.
	raceRead := func() {
		tagging := Step{Kind: model.PutTagging, Key: key, Tags: l.drawTags(100)}
		refused := Step{Kind: model.PutObject, Key: key, Size: 16, Match: IfAbsent}
		read := pick(l.generator, tagging, tagging, refused, refused, Step{Kind: model.GetObject, Key: key})
		l.race(func(l *lane) { l.emit(read) })
		if s := &l.steps[len(l.steps)-1]; s.Races {
			s.Pause, s.Progress = 0, 40+l.IntN(60)
		}
	}
	for range 6 {
		if l.oneIn(6) {
			l.emit(Step{Kind: model.MoveObject, Source: key, Key: other})
			key, other = other, key
		} else {
			l.emit(Step{Kind: model.CopyObject, Source: key, Key: key, Tags: l.drawTags(100)})
		}
		raceRead()
	}
}

func (l *lane) newPart(key string, number int) Step {
	if l.oneIn(5) {
		return Step{
			Kind:    model.UploadPartCopy,
			Key:     key,
			Upload:  1,
			Part:    number,
			Source:  l.key(),
			Version: l.maybeVersion(),
		}
	}
	return Step{Kind: model.UploadPart, Key: key, Upload: 1, Part: number, Size: max(1, l.drawSize())}
}

// changeUpload sends a request for an upload that may be open, completed or aborted.
func changeUpload(l *lane) {
	s := Step{Kind: pick(l.generator, model.CompleteUpload, model.AbortUpload, model.ListParts), Key: l.key(), Part: 1}
	if l.oneIn(4) {
		s = l.newPart(s.Key, 1)
	}
	s.Upload = l.drawRank()
	l.emit(s)
}

// changeSetting changes a setting of the bucket or, more often, reads it. Each change makes the responses of the next
// ten seconds less predictable.
func (l *lane) changeSetting(put, get model.Kind, s model.Settings) {
	if l.oneIn(3) {
		l.emit(Step{Kind: put, Settings: s})
	} else {
		l.emit(Step{Kind: get})
	}
}

func changeVersioning(l *lane) {
	l.changeSetting(model.PutVersioning, model.GetVersioning,
		model.Settings{Versioning: pick(l.generator, model.Enabled, model.Suspended)})
}

func (l *lane) drawObjectLock() model.ObjectLock {
	config := model.ObjectLock{Enabled: true}
	if !l.oneIn(4) {
		config.Mode, config.Days = pick(l.generator, model.Governance, model.Compliance), 3+l.IntN(100)
	}
	return config
}

func configureObjectLock(l *lane) {
	if l.oneIn(4) {
		l.emit(Step{Kind: model.PutVersioning, Settings: model.Settings{Versioning: model.Enabled}})
	}
	l.changeSetting(model.PutObjectLock, model.GetObjectLock, model.Settings{ObjectLock: l.drawObjectLock()})
}

func changeLifecycle(l *lane) {
	l.changeSetting(model.PutLifecycle, model.GetLifecycle,
		model.Settings{Lifecycle: pick(l.generator, nil, l.drawRules(), l.drawRules())})
}

func (g *generator) drawRules() (rules []model.Rule) {
	for range 1 + g.IntN(2) {
		rule := pick(g, model.Rule{Days: 1}, model.Rule{Days: 1, Tag: "kind=old"}, model.Rule{UploadDays: 1},
			model.Rule{Days: 2, NoncurrentDays: 1}, model.Rule{NoncurrentDays: 1, Markers: true},
			model.Rule{NoncurrentDays: 1, KeepNoncurrent: 1})
		rule.Prefix = expiringPrefix
		rules = append(rules, rule)
	}
	return rules
}

// replaceBucket empties the bucket, deletes it while it is in use, and creates it again.
func replaceBucket(l *lane) {
	l.emit(Step{Kind: EmptyBucket})
	deletion := func(l *lane) { l.emit(Step{Kind: model.DeleteBucket}) }
	write := pick[action](l.generator, put, put, insertItem)
	if l.oneIn(4) { // a deletion has many more steps that the other request can fall between
		write(l)
		l.race(deletion)
	} else {
		deletion(l)
		l.race(write)
	}
	l.emit(Step{
		Kind:     model.CreateBucket,
		Settings: model.Settings{ObjectLock: model.ObjectLock{Enabled: l.bucket.locks && l.oneIn(2)}},
	})
	if l.webhooks {
		l.emit(Step{Kind: model.SetNotification})
	}
	l.stepsLeft = 0
}
