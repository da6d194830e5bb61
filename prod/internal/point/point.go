// Package point provides failpoints between durable steps, at which tests inject errors or kill the node.
// They are active only with the build tag failpoints; other builds do not link package failpoint.
package point
