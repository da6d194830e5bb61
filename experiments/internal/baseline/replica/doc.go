// Package replica implements the replicas and coordinator rounds shared by the leaderless baselines. For each
// key, a replica stores the row with the highest version and its value.
//
// A version consists of a counter and a writer ID, so versions are unique. Reads and writes follow the
// multi-writer register of Attiya, Bar-Noy and Dolev (ABD). A writer picks a counter higher than any found at
// a majority, and stores its row at a majority. A reader writes the row it returns back to a majority, unless
// a majority already has it. Single keys are therefore linearizable as long as no replica loses data.
// Listings merge the rows of a majority without writing back, and are not linearizable.
package replica
