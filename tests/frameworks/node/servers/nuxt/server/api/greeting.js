export default defineEventHandler((event) => ({ text: `Hello, ${getQuery(event).name}` }));
