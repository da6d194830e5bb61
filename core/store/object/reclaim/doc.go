// Package reclaim releases the block references that no object needs. The [ReleaseQueue] handles the content that a
// replica has freed, and the [OrphanScanner] finds the references that no queue will ever list. Package model decides
// which content is garbage. [Reclaimer.RestoreReferences] handles the opposite case, a block list without its
// references. See DESIGN.md.
//
// This package is not public API, and may change at any time.
package reclaim
