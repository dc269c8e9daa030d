// Sends and decodes events with the CloudEvents SDK, as events.py does. The first argument is the folder with node_modules.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';

const [folder, command, argument] = process.argv.slice(2);
const { CloudEvent, HTTP } = createRequire(path.resolve(folder, 'package.json'))('cloudevents');

const DATA = {
    json: ['application/json', { flavor: 'crème', count: 2 }],
    text: ['text/plain', 'crème'],
    bytes: ['application/octet-stream', Buffer.from([0, 255])],
};

async function send(mode, [kind, [datacontenttype, data]]) {
    const event = new CloudEvent({
        id: `javascript-${mode}-${kind}`,
        source: 'https://shop.example/orders?a=b',
        type: 'shop.order',
        subject: '100% cookies',
        datacontenttype,
        priority: 7,
        data,
    });
    const response = await fetch(argument, { method: 'POST', ...HTTP[mode](event) });
    assert.equal(response.status, 202, await response.text());
}

if (command === 'send') {
    await Promise.all(['binary', 'structured'].flatMap((mode) => Object.entries(DATA).map((data) => send(mode, data))));
} else {
    for (const { headers, body } of JSON.parse(readFileSync(argument, 'utf8'))) {
        const bytes = Buffer.from(body, 'hex');
        const isBinary = headers['content-type'] === DATA.bytes[0];
        const event = HTTP.toEvent({ headers, body: isBinary ? bytes : bytes.toString() });
        assert.ok(event.validate());
        const { id, source, type, priority } = event;
        const data = event.datacontenttype === DATA.bytes[0] ? [...event.data] : event.data;
        // This SDK leaves header values percent-encoded.
        const subject = 'ce-subject' in headers ? decodeURIComponent(event.subject) : event.subject;
        console.log(JSON.stringify({ id, source, type, subject, priority, data }));
    }
}
