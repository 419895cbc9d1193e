// Package payload decodes JSON requests and encodes replies.
//
// Start with [Decode], which parses a request body strictly and names the offending field in its
// errors. [FromText] converts a file saved by a text editor into a request body. The errors of both
// describe the position and the kind of problem, but never quote a value, which might be a secret.
// [Encode] encodes replies.
package payload
