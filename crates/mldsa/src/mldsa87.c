/* ML-DSA-87 with a public matrix that is expanded once for a key, not once for each signature.
 *
 * This compiles AWS-LC's own functions a second time. Two things differ: where one of them would
 * expand the matrix, it copies that of its key, and SHAKE256 runs four at a time (shake_x4.h). */

#define MLD_CONFIG_PARAMETER_SET 87
#define MLD_CONFIG_FILE "mldsa87_config.h"

#include "ct.c"
#include "debug.c"
#include "packing.c"
#include "poly.c"
#include "poly_kl.c"
#include "polyvec.c"
#include "polyvec_lazy.c"

struct key {
  MLD_ALIGN mld_polymat matrix;
  uint8_t hash[MLDSA_TRBYTES];
  uint8_t encoded[MLDSA_CRYPTO_PUBLICKEYBYTES];
};
_Static_assert(sizeof(struct key) == 60000, "lib.rs allocates as many bytes");

static void expand(mld_polymat *matrix, const uint8_t *seed) {
  mld_polyvec_matrix_expand(matrix, seed);
}

#undef mld_polyvec_matrix_expand
#define mld_polyvec_matrix_expand(into, seed) \
  mld_memcpy(into, &context->matrix, sizeof(mld_polymat))
#include "sign.c"

#if defined(MLD_SYS_AARCH64)
#include "native/aarch64/src/aarch64_zetas.c"
#include "native/aarch64/src/polyz_unpack_table.c"
#include "native/aarch64/src/rej_uniform_eta_table.c"
#include "native/aarch64/src/rej_uniform_table.c"
#elif defined(MLD_SYS_X86_64)
#include "native/x86_64/src/consts.c"
#include "native/x86_64/src/rej_uniform_table.c"
#endif

void cretoai_mldsa87_expand(struct key *key, const uint8_t *encoded) {
  expand(&key->matrix, encoded);
  mld_H(key->hash, MLDSA_TRBYTES, encoded, MLDSA_CRYPTO_PUBLICKEYBYTES, NULL, 0, NULL, 0);
  mld_memcpy(key->encoded, encoded, MLDSA_CRYPTO_PUBLICKEYBYTES);
}

/* Returns 0 if the signature verifies. */
int cretoai_mldsa87_verify(const struct key *key, const uint8_t *message, size_t length,
                           const uint8_t *signature) {
  /* What FIPS 204 (algorithm 3, line 5) puts before a message that has no context. */
  static const uint8_t before[2] = {0, 0};
  uint8_t mu[MLDSA_CRHBYTES];
  mld_H(mu, sizeof mu, key->hash, MLDSA_TRBYTES, before, sizeof before, message, length);
  return mld_sign_verify_extmu(signature, mu, key->encoded, key);
}

/* Returns 0 if it has signed. */
int cretoai_mldsa87_sign(const struct key *key, const uint8_t *secret, const uint8_t *message,
                         size_t length, uint8_t *signature) {
  /* With the matrix of another key, signatures would be void, and could give the secret away. */
  if (mld_ct_memcmp(secret + MLDSA_SK_TR_OFFSET, key->hash, MLDSA_TRBYTES) != 0) {
    return MLD_ERR_INVALID_KEY;
  }
  return mld_sign_signature(signature, message, length, NULL, 0, secret, key);
}

/* The deterministic variant of FIPS 204, whose random bytes are zeros. Returns 0 if it has signed. */
int cretoai_mldsa87_sign_deterministic(const struct key *key, const uint8_t *secret,
                                       const uint8_t *message, size_t length, uint8_t *signature) {
  static const uint8_t before[2] = {0, 0}, zeros[MLDSA_RNDBYTES] = {0};
  if (mld_ct_memcmp(secret + MLDSA_SK_TR_OFFSET, key->hash, MLDSA_TRBYTES) != 0) {
    return MLD_ERR_INVALID_KEY;
  }
  return mld_sign_signature_internal(signature, message, length, before, sizeof before, zeros,
                                     secret, 0, key);
}
