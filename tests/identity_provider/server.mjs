// A real OpenID Connect provider, for `tests/tokens.rs`: ISSUER says where it listens. `POST /rotate` signs with new keys from then on,
// and publishes the ones before as well; `POST /withdraw` publishes the new ones alone; `GET /fetched` counts how often its keys were
// asked for.
// `POST /approve?CODE` does what a person does in a browser: `ada@example.com` of the groups `staff` and `platform` agrees to a login.
// With REDIRECT_URI, the client `app` logs users in through a browser, under any name and password. Its refresh tokens rotate, and
// `GET /refreshes` counts the refreshes that were granted and rejected.
// Tokens are signed, or with `opaque=1` in the request known to the provider alone.
import { createPrivateKey, generateKeyPairSync, randomUUID } from 'node:crypto'
import http from 'node:http'
import Provider from 'oidc-provider'

const issuer = process.env.ISSUER
const audience = 'https://api.example.com'

// Exporting a generated key object as a JWK deadlocks Node.js if the collector frees the generation job meanwhile,
// because both take the key's lock. A key that is read from PEM shares no lock with the job.
const newKey = (kind, options) => {
  const { privateKey } = generateKeyPairSync(kind, { ...options, privateKeyEncoding: { type: 'pkcs8', format: 'pem' } })
  return createPrivateKey(privateKey).export({ format: 'jwk' })
}

const newKeys = () =>
  [['RS256', 'rsa', { modulusLength: 2048 }], ['ES256', 'ec', { namedCurve: 'P-256' }]].map(([alg, kind, options]) => ({
    ...newKey(kind, options), kid: randomUUID(), alg, use: 'sig',
  }))

let ada = { sub: 'ada', email: 'ada@example.com', email_verified: true, groups: ['staff', 'platform'] }

const account = (sub) => (sub === ada.sub ? ada : { sub, email: `${sub}@example.com`, email_verified: true })

const app = {
  client_id: 'app', client_secret: 'secret', grant_types: ['authorization_code', 'refresh_token'], redirect_uris: [process.env.REDIRECT_URI],
}

const refreshes = { granted: 0, rejected: 0 }
const count = (outcome) => (context) => {
  if (context.oidc.params?.grant_type === 'refresh_token') refreshes[outcome] += 1
}

const provider = (keys) =>
  new Provider(issuer, {
    jwks: { keys },
    clients: [{
      client_id: 'acme', client_secret: 'secret', grant_types: ['client_credentials'], redirect_uris: [], response_types: [],
    }, {
      client_id: 'quoratectl', token_endpoint_auth_method: 'none', application_type: 'native',
      grant_types: ['urn:ietf:params:oauth:grant-type:device_code'], redirect_uris: [], response_types: [],
    }, ...(process.env.REDIRECT_URI ? [app] : [])],
    claims: { openid: ['sub'], email: ['email', 'email_verified'], groups: ['groups'] },
    conformIdTokenClaims: false,
    findAccount: (_context, sub) => ({ accountId: sub, claims: () => account(sub) }),
    issueRefreshToken: (_context, client) => client.grantTypeAllowed('refresh_token'),
    // A second use of a refresh token revokes the whole login.
    rotateRefreshToken: true,
    features: {
      clientCredentials: { enabled: true },
      deviceFlow: { enabled: true },
      dPoP: { enabled: true },
      introspection: { enabled: true },
      resourceIndicators: {
        enabled: true,
        // The userinfo endpoint, which oauth2-proxy calls, rejects tokens that have an audience.
        defaultResource: (_context, client) => (client.clientId === app.client_id ? undefined : audience),
        useGrantedResource: () => true,
        getResourceServerInfo: (context) => ({
          scope: 'read write', audience, accessTokenTTL: 600, accessTokenFormat: context.oidc.body?.opaque ? 'opaque' : 'jwt',
          jwt: { sign: { alg: context.oidc.body?.alg ?? 'ES256' } },
        }),
      },
    },
  }).on('grant.success', count('granted')).on('grant.error', count('rejected'))

const approve = async (userCode) => {
  const code = await answer.DeviceCode.findByUserCode(userCode.replace(/[^A-Z0-9]/g, ''))
  const grant = new answer.Grant({ clientId: code.clientId, accountId: ada.sub })
  grant.addOIDCScope(code.params.scope)
  Object.assign(code, { accountId: ada.sub, scope: code.params.scope, grantId: await grant.save(), authTime: Math.floor(Date.now() / 1000) })
  await code.save()
}

let keys = newKeys()
let answer = provider(keys)
let fetched = 0

http.createServer((request, response) => {
  if (request.url === '/rotate' || request.url === '/withdraw') {
    keys = request.url === '/rotate' ? [...newKeys(), ...keys] : keys.slice(0, 2)
    answer = provider(keys)
    return response.end()
  }
  if (request.url.startsWith('/approve?')) {
    return approve(request.url.split('?')[1]).then(() => response.end(), (error) => response.writeHead(500).end(String(error)))
  }
  if (request.url.startsWith('/user?')) {
    ada = { groups: ada.groups, ...Object.fromEntries(new URL(request.url, issuer).searchParams) }
    return response.end()
  }
  if (request.url === '/fetched') return response.end(String(fetched))
  if (request.url === '/refreshes') return response.end(JSON.stringify(refreshes))
  if (request.url === '/jwks') fetched += 1
  answer.callback()(request, response)
}).listen(new URL(issuer).port, '127.0.0.1')
