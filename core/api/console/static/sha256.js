// @ts-check
// SHA-256, as FIPS 180-4 defines it. Browsers offer their own only to pages that have HTTPS.

/** @type {number[]} */
const primes = [];
for (let n = 2; primes.length < 64; n++) if (primes.every(p => n % p)) primes.push(n);

/** @type {(root: number) => number} */
const fractionBits = root => Math.floor((root % 1) * 2 ** 32);

const initialState = primes.slice(0, 8).map(p => fractionBits(Math.sqrt(p))),
  roundConstants = primes.map(p => fractionBits(Math.cbrt(p)));

/** @type {(word: number, bits: number) => number} */
const rotate = (word, bits) => (word >>> bits) | (word << (32 - bits));

/**
 * compress mixes one block of 64 bytes into the state.
 * @param {Int32Array} state
 * @param {DataView} block
 */
function compress(state, block) {
  const words = new Int32Array(64);
  for (let i = 0; i < 16; i++) words[i] = block.getInt32(4 * i);
  for (let i = 16; i < 64; i++) {
    const early = words[i - 15],
      late = words[i - 2];
    words[i] = words[i - 16] + words[i - 7];
    words[i] += rotate(early, 7) ^ rotate(early, 18) ^ (early >>> 3);
    words[i] += rotate(late, 17) ^ rotate(late, 19) ^ (late >>> 10);
  }

  let [a, b, c, d, e, f, g, h] = state;
  for (let i = 0; i < 64; i++) {
    const choice = (e & f) ^ (~e & g),
      first = h + (rotate(e, 6) ^ rotate(e, 11) ^ rotate(e, 25)) + choice + roundConstants[i] + words[i],
      second = (rotate(a, 2) ^ rotate(a, 13) ^ rotate(a, 22)) + ((a & b) ^ (a & c) ^ (b & c));
    [a, b, c, d, e, f, g, h] = [(first + second) | 0, a, b, c, (d + first) | 0, e, f, g];
  }
  for (const [i, word] of [a, b, c, d, e, f, g, h].entries()) state[i] += word;
}

/**
 * sha256 returns the digest of a message in Base64.
 * @param {Uint8Array} message
 * @returns {string}
 */
export function sha256(message) {
  const padded = new Uint8Array(64 * Math.ceil((message.length + 9) / 64));
  padded.set(message);
  padded[message.length] = 0x80;
  new DataView(padded.buffer).setBigUint64(padded.length - 8, BigInt(8 * message.length));

  const state = Int32Array.from(initialState);
  for (let at = 0; at < padded.length; at += 64) compress(state, new DataView(padded.buffer, at, 64));
  const bytes = [...state].flatMap(word => [24, 16, 8, 0].map(shift => (word >>> shift) & 0xff));
  return btoa(String.fromCharCode(...bytes));
}
