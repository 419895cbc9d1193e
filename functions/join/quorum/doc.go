// Package quorum implements the cryptography and validation of a rack's trust quorum. Each secret
// and its membership belong to a numbered epoch; changing the membership starts a new epoch with a
// new secret.
//
// Start reading at [Split] and [Recover]. The package has no state and does no I/O; callers pass in
// the source of randomness.
//
// # Protocol
//
// One member acts as the coordinator of an epoch. It calls [Split], which generates a rack secret,
// one share per member, and a [Configuration] that lists the digest of each share. The coordinator
// encrypts each share to its member's public key ([ExchangeKey.Seal]) and sends it, along with the
// configuration, in a [Prepare] request. The member decrypts the share, validates the
// configuration, checks the share against its digest ([Configuration.CheckShare]), stores both, and
// then acknowledges. Once every member has acknowledged, the control plane commits the epoch. From
// then on, any majority of the members (see [Threshold]) can recover the secret with [Recover],
// even without the coordinator.
//
// The coordinator of the next epoch first recovers the secret of the last committed epoch, and uses
// that secret to decrypt all earlier ones ([Configuration.Secrets]). It then encrypts the recovered
// and the earlier secrets (Plan.Prior) under the new secret. The newest secret therefore gives
// access to the secret of every committed epoch.
//
// # Guarantees
//
//   - Fewer than Threshold shares reveal nothing about the secret.
//   - A share that differs from the one Split generated is rejected, and the error names the
//     member that supplied it.
//   - Split and Recover reject a configuration that fails [Configuration.Validate].
//   - Competing coordinators need no consensus, because a higher epoch supersedes a lower one.
//   - Secrets, shares and exchange keys are redacted when printed, logged or marshalled.
//
// # Commitments and trust in the coordinator
//
// Split also produces Feldman [Commitments]. A digest only shows that a share is the one listed in
// the configuration; the commitments also show that it lies on the same polynomial as the other
// members' shares. The wire format (docs/contract.md) has no field for commitments: a plaintext
// share is exactly 64 bytes, and the fields of the prepare request and of the configuration are
// fixed. The digest is therefore the mandatory check. The commitments are sent in an optional
// message header, and [Prepare.CheckShare] verifies the share against them when they are present.
//
// The configuration does not include the commitments, so a malicious coordinator could send
// different ones to each member. Such a coordinator could also just retain the secret, so the
// protocol trusts each coordinator for its own epoch. The commitments detect a faulty coordinator,
// not a malicious one. Inconsistent shares are still detected later, if Recover is given more
// shares than the threshold.
//
// Secrets are not wiped from memory after use, because Go copies values freely and offers no
// reliable way to erase them.
package quorum
