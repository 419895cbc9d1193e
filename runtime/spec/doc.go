// Package spec describes Muster's functions declaratively. A function is a NATS micro service with
// a set of ops (operations). Its [Function] value lists those ops, and the buckets, background
// workers and other functions that it uses.
//
// From that value alone, this package derives request decoding ([NewOp]), JSON Schemas
// ([SchemasOf]), the AsyncAPI document ([AsyncAPI]) and NATS permissions ([PermissionsOf]). Package
// runtime serves the value on a NATS connection. Start reading at function.go and op.go.
//
// This package imports no NATS client, so a function that is built on it needs none either.
package spec
