// Seals a ballot, and signs it. It has the same texts as ballot/election/envelopes.py.
import { Aes128Gcm, CipherSuite, DhkemP256HkdfSha256, HkdfSha256 } from "@hpke/core";
import { p256 } from "@noble/curves/nist.js";
import { getPublicKeyAsync, signAsync } from "@noble/ed25519";
import { expand, extract } from "@noble/hashes/hkdf.js";
import { sha256 as hkdfHash } from "@noble/hashes/sha2.js";

const suite = new CipherSuite({ kem: new DhkemP256HkdfSha256(), kdf: new HkdfSha256(), aead: new Aes128Gcm() });
const BALLOT_ID_BYTES = 16, SEED_BYTES = 32;
const CURVE = { name: "ECDH", namedCurve: "P-256" }, NUMBER_BYTES = 32, CANDIDATES_MAX = 256;

const utf8 = text => new TextEncoder().encode(text);
const sha256 = async bytes => new Uint8Array(await crypto.subtle.digest("SHA-256", bytes));
export const toHex = bytes => [...bytes].map(byte => byte.toString(16).padStart(2, "0")).join("");
export const fromHex = text => Uint8Array.from(text.match(/../g) || [], pair => parseInt(pair, 16));

// Returns the private key that belongs to a code, and its public key in hexadecimal.
export async function voterOf(code) {
  const secret = await sha256(utf8(`ballot voter/1\n${code}`));
  return { secret, key: toHex(await getPublicKeyAsync(secret)) };
}

// Returns random bytes for the two envelopes. With the same ones, everybody makes the same envelope.
export const newSeeds = () => [0, 1].map(() => toHex(crypto.getRandomValues(new Uint8Array(SEED_BYTES))));

// The start of each input of HKDF in RFC 9180, section 4. 0x0010 is DHKEM(P-256, HKDF-SHA256).
const labeled = label => [...utf8("HPKE-v1KEM"), 0x00, 0x10, ...utf8(label)];

// Returns the private key of a seed: DeriveKeyPair of RFC 9180, section 7.1.3. The links that look into
// an envelope have its seeds, so this must never change.
function privateKeyOf(seed) {
  const key = extract(hkdfHash, Uint8Array.of(...labeled("dkp_prk"), ...seed));
  for (let counter = 0; counter < CANDIDATES_MAX; counter++) {
    const info = Uint8Array.of(0, NUMBER_BYTES, ...labeled("candidate"), counter);
    const candidate = expand(hkdfHash, key, info, NUMBER_BYTES);
    if (p256.utils.isValidSecretKey(candidate)) return candidate;
  }
  throw new Error("this seed gives no key");
}

const base64url = bytes => btoa(String.fromCharCode(...bytes)).replace(/=/g, "").replace(/\+/g, "-").replace(/\//g, "_");

// Returns the key pair of a seed. @hpke/core can derive it, too, but imports the private key without its
// public point. Firefox (bug 2000795) and Safari (WebKit bug 302707) cannot work with such a key.
async function keyPairOf(seed) {
  const secret = privateKeyOf(seed), point = p256.getPublicKey(secret, false);  // 4, x and y
  const [x, y, d] = [point.slice(1, -NUMBER_BYTES), point.slice(-NUMBER_BYTES), secret].map(base64url);
  return {
    privateKey: await crypto.subtle.importKey("jwk", { kty: "EC", crv: "P-256", x, y, d }, CURVE, true, ["deriveBits"]),
    publicKey: await crypto.subtle.importKey("raw", point, CURVE, true, []),
  };
}

async function sealed(publicKey, info, content, seed) {
  const recipientPublicKey = await suite.kem.deserializePublicKey(fromHex(publicKey));
  // @hpke/core means `ekm` for tests. So package.json fixes its version, and a test has a known envelope.
  const ekm = await keyPairOf(fromHex(seed));
  const sender = await suite.createSenderContext({ recipientPublicKey, info: utf8(info), ekm });
  const text = new Uint8Array(await sender.seal(content));
  return Uint8Array.of(...new Uint8Array(sender.enc), ...text);
}

// Returns the envelope of a ballot, and its id. `marks` has a number for each candidate.
export async function sealBallot({ key, outer, inner }, voterKey, marks, [outerSeed, innerSeed]) {
  const content = await sealed(inner, `ballot-envelope/1\ninner\n${key}\n`, Uint8Array.from(marks), innerSeed);
  const envelope = await sealed(outer, `ballot-envelope/1\nouter\n${key}\n${voterKey}`, content, outerSeed);
  return { envelope: toHex(envelope), id: toHex((await sha256(envelope)).slice(0, BALLOT_ID_BYTES)) };
}

// Returns the signature of the voter under a ballot that replaces another one, or nothing.
export async function signBallot(secret, key, replaces, id) {
  return toHex(await signAsync(utf8(`ballot-vote/1\n${key}\n${replaces}\n${id}`), secret));
}

// Returns the number of the ballot with this id, as `short_number` does.
export const shortNumber = id => id.slice(0, 16).match(/..../g).join("-");

// Returns whether the count takes these marks, as `choice_of` does. The limits are `MarkLimits` of
// ballot/web/voting/secret_page.py.
export function isValid({ candidates, highest, chosen, different }, marks) {
  const given = marks.filter(mark => mark);
  return marks.length === candidates && given.every(mark => mark <= highest)
    && given.length <= chosen && new Set(given).size <= different;
}
