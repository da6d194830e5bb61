// Package schema derives from the source code a list of everything that granary stores or sends between nodes,
// and compares it with the list in schema.txt, in which each entry names its feature level.
//
// [Discover] builds the list, and [File.Reconcile] decides whether the differences are allowed. TestSchema in the
// parent package applies both to the repository. README.md describes the entries, and how to change a format.
package schema
