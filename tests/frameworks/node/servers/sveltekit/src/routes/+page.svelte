<script>
  const { data, form } = $props();
</script>

<p>Hello, {(form ?? data).name}</p>
