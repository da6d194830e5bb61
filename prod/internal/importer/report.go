package importer

import (
	"fmt"
	"slices"

	"granary/core/s3/importstate"
)

// The properties of objects that an import can be told to skip. The names of bucket settings are also valid.
const (
	propertyDates = "dates"
	propertyLocks = "locks"
	propertyClass = "storage-class"
	propertyTags  = "tags"
	// propertyCount is the comparison with the source's own count of keys.
	propertyCount = "count"
	// propertyNamedKeys is the check that the source has at least one of BucketTask.NamedKeys.
	propertyNamedKeys = "named-keys"
	// propertyListing stands for the old versions that a faulty listing of the source may have omitted.
	propertyListing = "listing"
	// propertyReadback is the check that the copies of earlier runs are still readable.
	propertyReadback = "readback"
	// propertyStoreCheck is the check that a directory does not hold the internal files of another store.
	propertyStoreCheck = "store-check"
	// propertyDeparted stands for the removal of what has left the source.
	propertyDeparted = "departed"
	// propertyState is the record that an import is running or has finished.
	propertyState = "state"
	// propertySettings stands for versioning and all other bucket settings.
	propertySettings   = "settings"
	propertyVersioning = "versioning"
)

// The properties that only a GarageMove imports.
const (
	propertyItems   = "k2v"
	propertyKeys    = "keys"
	propertyQuota   = "quota"
	propertyAliases = "aliases"
	// propertyBuckets stands for the buckets that cannot be imported at all.
	propertyBuckets = "buckets"
)

// Properties returns the valid elements of Importer.Skip.
func Properties() []string {
	names := []string{propertyDates, propertyLocks, propertyClass, propertyTags, propertyCount, propertyReadback,
		propertyStoreCheck, propertyItems, propertyKeys, propertyBuckets, propertySettings, propertyVersioning,
		propertyQuota, propertyAliases, propertyListing, propertyNamedKeys, propertyDeparted, propertyState}
	for _, s := range settings {
		names = append(names, s.name)
	}
	return names
}

func (i *Importer) skips(property string) bool { return slices.Contains(i.Skip, property) }

func (i *Importer) skipsSetting(name string) bool { return i.skips(name) || i.skips(propertySettings) }

// Report is the receipt of one bucket: the result of comparing it with its source.
type Report struct {
	Bucket string `json:"bucket"`
	// Complete is set if no key differs and nothing was omitted. If clients use the destination
	// (Importer.Shared), the keys that they have overwritten do not count.
	Complete bool `json:"complete"`
	// LeftOut is set if the bucket was not imported at all.
	LeftOut bool `json:"left_out,omitempty"`
	// Objects and Bytes are the totals that were found in the source. Every version and delete marker counts
	// as an object.
	Objects int64 `json:"objects"`
	Bytes   int64 `json:"bytes"`
	// Items counts the K2V items that were found in the source. In the following fields, each counts as a key.
	Items int64 `json:"items,omitempty"`
	// Different counts the keys that differ from the source. Listed has up to listedMax of them.
	Different int64        `json:"different"`
	Listed    []Difference `json:"listed,omitempty"`
	// Newer counts the differing keys that a client has written later in the destination.
	Newer int64 `json:"newer,omitempty"`
	// OnlyInDestination counts the keys that the source does not have.
	OnlyInDestination int64 `json:"only_in_destination"`
	// Departed lists what an earlier run may have imported, and the source no longer has.
	Departed []Departure `json:"departed,omitempty"`
	// ExtraVersions counts the versions of the source's keys that only the destination has.
	ExtraVersions int64 `json:"extra_versions,omitempty"`
	// Recovered counts the versions that this run has copied again, because the destination had lost their content.
	Recovered int64 `json:"recovered,omitempty"`
	// Settings names the bucket settings of the source that the destination has too.
	Settings []string `json:"settings,omitempty"`
	// NotImported lists the properties that were not carried over, except those in Skipped.
	NotImported []Omission `json:"not_imported,omitempty"`
	// Skipped names the properties that the caller excluded.
	Skipped []string `json:"skipped,omitempty"`
	// Unverified describes what the comparison could not establish.
	Unverified []string `json:"unverified,omitempty"`
	// Notes describes the access to a bucket from Garage, and what works differently here.
	Notes []string `json:"notes,omitempty"`
}

// Difference describes a key that differs between the source and the destination.
type Difference struct {
	// PartitionKey is set only for a K2V item, and Key is then its sort key.
	PartitionKey *string `json:"partition_key,omitempty"`
	Key          string  `json:"key"`
	Reason       string  `json:"reason"`
}

// Omission describes a property of the source that the destination lacks.
type Omission struct {
	Property string `json:"property"` // one of Properties
	Reason   string `json:"reason"`
	// Pending is set for a setting that only waits for matching objects, or for a confirmation.
	Pending bool `json:"pending,omitempty"`
}

func (r *Report) addOmission(property, format string, args ...any) {
	r.NotImported = append(r.NotImported, Omission{Property: property, Reason: fmt.Sprintf(format, args...)})
}

func (r *Report) addDifference(d Difference) {
	r.Different++
	if len(r.Listed) < listedMax {
		r.Listed = append(r.Listed, d)
	}
}

func (r *Report) addNote(format string, args ...any) {
	r.Notes = append(r.Notes, fmt.Sprintf(format, args...))
}

func (r *Report) addUnverified(format string, args ...any) {
	r.Unverified = append(r.Unverified, fmt.Sprintf(format, args...))
}

// objectsMatch reports whether all objects and their properties were found in the destination.
func (i *Importer) objectsMatch(r *Report) bool {
	if r.Different > r.Newer || (r.Newer > 0 && !i.Shared) {
		return false
	}
	return !slices.ContainsFunc(r.NotImported, func(o Omission) bool {
		return slices.Contains([]string{propertyDates, propertyLocks, propertyClass, propertyTags, propertyCount,
			propertyItems, propertyListing, propertyNamedKeys, propertyDeparted}, o.Property)
	})
}

// tally holds the observations about a bucket that are summarized in its Report.
type tally struct {
	keys         int64 // found in the source
	unlistedKeys int64 // found in the source, but not in its listing
	omittedKeys  int64 // older than this run, but missing or outdated in the listing of all versions
	unstableKeys int64 // listed wrongly, perhaps only because they have changed during this run
	stored       int64 // versions in the source, without delete markers
	copied       int64 // versions copied by this run, without delete markers
	otherDates   int64 // versions that have another date in the destination, without delete markers
	nullsWithID  int64 // current null versions of a suspended source whose copies have version IDs
	failedKeys   int64 // not copied or not compared, unless a client has written them
	hasWork      bool  // the first pass has found something to copy
	lostClasses  []string
	tagsProbed   bool
	tagsDenied   bool
	// tagsUnreadable is a key for whose tags the source has sent no valid document, or "".
	tagsUnreadable string
	eventHolds     bool // a version in the source has an event hold
	// hasOtherObjects is set if the first pass has found an object that is no copy of the source's.
	hasOtherObjects bool
	// hasDatedCopy is set if it has found a copy with the date of its original.
	hasDatedCopy bool
	// sample has the smallest fileIDs of a directory, sorted.
	sample []string
}

func (t *tally) addLostClass(class string) {
	if !slices.Contains(t.lostClasses, class) && len(t.lostClasses) < listedMax {
		t.lostClasses = append(t.lostClasses, class)
	}
}

// summarizeTally adds the observations about a bucket's objects to its report.
func (i *Importer) summarizeTally(m *BucketTask) {
	r, t := &m.report, &m.tally
	r.Skipped = i.Skip
	if m.isFinished {
		r.addNote(reasonFinished)
	}
	if m.isFinished && m.state == importstate.Stopped {
		r.addNote("it was incomplete when granary bucket end-import or another import allowed deletions, so an " +
			"absent key was either deleted or never copied (--copy-absent copies both kinds)")
	}
	if i.Latest && m.versioning != "" {
		r.Skipped = append(slices.Clip(r.Skipped), "old versions")
	}
	if t.otherDates > 0 {
		r.addOmission(propertyDates, "objects that have another modification date here: %d. --replace copies them "+
			"again, unless old versions are imported, but also overwrites what clients have changed", t.otherDates)
	}
	if t.nullsWithID > 0 {
		r.addNote("objects that an earlier import has given version IDs, so that deleting or overwriting them frees "+
			"no space, unlike in the source: %d. See \"Suspended versioning\" in docs/how-to/import.md", t.nullsWithID)
	}
	slices.Sort(t.lostClasses)
	if len(t.lostClasses) > 0 {
		r.addOmission(propertyClass, "objects of the classes %q have another class here", t.lostClasses)
	}

	if t.eventHolds {
		r.addOmission(propertyLocks, "some versions have event holds, which granary does not support. Their copies "+
			"are locked only until their current retain-until dates: place legal holds on them")
	}
	if t.tagsDenied {
		r.addOmission(propertyTags, "the source denies reading object tags. Allow it, and add --sync-tags")
	}
	if t.tagsUnreadable != "" {
		r.addOmission(propertyTags, "the source does not return the tags of some objects, such as %q. Set them "+
			"there again, and add --sync-tags", t.tagsUnreadable)
	}

	earlier := t.stored - t.copied
	if earlier > 0 && m.remote != nil && !m.checksHeaders {
		r.addUnverified("the headers, metadata and tags of objects that this run did not copy (see --sync-tags): %d",
			earlier)
	} else if earlier > 0 && m.versions {
		r.addUnverified("the headers and metadata of old versions that this run did not copy")
	}
	if earlier > 0 && i.skips(propertyReadback) {
		r.addUnverified("that the objects which this run did not copy are readable: %d", earlier)
	}

	if m.garage != nil {
		r.addUnverified("additional checksums, irregular parts, incomplete uploads and K2V causality tokens, which " +
			"are never imported")
	} else if m.remote != nil {
		r.addUnverified("object ACLs, additional checksums, version IDs, irregular parts, rename records, " +
			"incomplete uploads, K2V items, and settings outside the S3 API such as quotas, which are not imported")
	}
	if m.remote != nil {
		r.addUnverified("objects and old versions that the source omits from its listings. Check the data with your " +
			"application before you delete the source")
	}
	if t.omittedKeys > 0 && !i.skips(propertyListing) {
		r.addOmission(propertyListing, "the source's listing of versions is faulty, so old versions, especially of "+
			"deleted keys, may be missing here. Keys that it omits, and that were looked up individually: %d",
			t.omittedKeys)
	}
	if t.unstableKeys > 0 {
		r.addUnverified("keys that the source lists wrongly, or has changed or deleted during the comparison: %d. "+
			"Repeat the import while nobody writes to the source", t.unstableKeys)
	}
	if t.unlistedKeys > 0 && m.versions {
		r.addUnverified("old versions of the keys that the source does not list: %d", t.unlistedKeys)
	}
	i.reportAbsentKeys(m)
}
